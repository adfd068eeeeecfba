/** Builds and runs the Porcupine checker in the folder porcupine/. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";

/** Builds the checker into `directory`. Returns a function from a history to `{ illegal, timedOut }`. */
export function buildChecker(directory) {
  const program = join(directory, "porcupine");
  try {
    const cwd = join(import.meta.dirname, "porcupine");
    execFileSync("go", ["build", "-o", program], { cwd, stdio: "inherit" });
  } catch (error) {
    if (error.code !== "ENOENT") throw error;
    throw new Error("go is not on the PATH; install Go to run this campaign");
  }
  return (history) => JSON.parse(execFileSync(program, { input: JSON.stringify(history) }));
}

/** Returns one key's history, altered so that a read returns a value that was already overwritten. */
export function withStaleRead(history) {
  const acknowledged = history.filter(({ outcome }) => outcome === "ok");
  const firstAfter = (earlier, kind) =>
    acknowledged.find(
      (op) => op.key === earlier.key && op.kind === kind && op.call > earlier.return,
    );
  for (const write of acknowledged.filter(({ kind }) => kind === "set")) {
    const overwrite = firstAfter(write, "set");
    const read = overwrite && firstAfter(overwrite, "get");
    if (read === undefined) continue;
    const stale = { ...read, value: write.value, version: write.version };
    return history.filter(({ key }) => key === write.key).map((op) => (op === read ? stale : op));
  }
  throw new Error("the history has no read that follows two writes");
}
