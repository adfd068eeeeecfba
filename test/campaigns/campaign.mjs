/** The progress lines and the verdict of a campaign. */
import { rmSync } from "node:fs";

export function log(text) {
  console.log(`${process.uptime().toFixed(0).padStart(4)} s  ${text}`);
}

/** Exits with code 1 if there are problems. Otherwise removes the campaign's directory. */
export function conclude(name, directory, problems) {
  for (const problem of problems) console.error(problem);
  if (problems.length > 0) {
    console.error(`${name} failed; the history, node data and logs are in ${directory}`);
    process.exit(1);
  }
  rmSync(directory, { recursive: true });
  log(`${name} passed`);
}
