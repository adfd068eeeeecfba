/** The directory, the progress lines and the verdict of a campaign. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

/** Returns a new temporary directory. Makes a signal run the exit handlers, which kill the nodes. */
export function begin(name) {
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(130));
  return mkdtempSync(join(tmpdir(), `everwrite-${name}-`));
}

export function log(...parts) {
  console.log(`${process.uptime().toFixed(0).padStart(4)} s `, ...parts);
}

/** Exits with code 1 if there are problems. Otherwise removes the campaign's directory. */
export function conclude(name, directory, problems) {
  for (const problem of problems) console.error(problem);
  if (problems.length > 0) {
    console.error(`${name} failed; its data and logs are in ${directory}`);
    process.exit(1);
  }
  rmSync(directory, { recursive: true });
  log(`${name} passed`);
}
