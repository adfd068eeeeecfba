/**
 * Runs the demo and `npm test` on Linux with mocks of macOS. preload.cjs lists the mocks. In addition,
 * the temporary directory has a long path through a symbolic link, and the PATH has no Unix tools.
 *
 *   npm run campaign -- macos [demo | TEST_FILE…]
 */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";

if (process.platform !== "linux") {
  console.error("this campaign needs Linux; on macOS, run npm test and npm run demo");
  process.exit(2);
}

const scratch = mkdtempSync(join(tmpdir(), "everwrite-macos-"));
// Longer than the 104 bytes of a socket address on macOS.
const temporary = `var/folders/${"x".repeat(80)}/T/`;
for (const folder of [`private/${temporary}`, "bin", "locks"])
  mkdirSync(join(scratch, folder), { recursive: true });
symlinkSync("private/var", join(scratch, "var"));
for (const program of ["node", "npm", "sh"]) {
  const paths = process.env.PATH.split(delimiter).map((folder) => join(folder, program));
  symlinkSync(paths.find(existsSync), join(scratch, "bin", program));
}
const env = {
  ...process.env,
  MACOS_MOCK_ROOT: scratch,
  NODE_OPTIONS: `--require ${JSON.stringify(join(import.meta.dirname, "preload.cjs"))}`,
  PATH: join(scratch, "bin"),
  TMPDIR: join(scratch, temporary),
};

function selectScripts(names) {
  if (names.length === 0) return [["demo"], ["test"]];
  return names[0] === "demo" ? [["demo"]] : [["unit", "--", ...names]];
}

const commands = [
  ["node", join(import.meta.dirname, "check-mocks.mjs")],
  ...selectScripts(process.argv.slice(2)).map((script) => ["npm", "run", "--silent", ...script]),
];
const failed = commands.filter(
  ([program, ...args]) => spawnSync(program, args, { env, stdio: "inherit" }).status !== 0,
);
rmSync(scratch, { recursive: true, force: true });
for (const command of failed) console.error(`failed: ${command.join(" ")}`);
console.log(`macOS mocks, as user ${process.getuid()}: ${failed.length} commands failed`);
process.exitCode = failed.length === 0 ? 0 : 1;
