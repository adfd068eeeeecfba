/** Follows a log file like `tail -f`. Unlike a pipe, a file never blocks the writing process. */
import { closeSync, openSync, readSync } from "node:fs";

const lookMs = 20;

/** Calls `onLine` for each line. Returns the `last` line and `end()`, which drains and closes. */
export function follow(path, onLine) {
  const from = openSync(path, "r");
  const bytes = Buffer.alloc(1 << 16);
  const told = { last: "", end: () => undefined };
  let rest = "";
  const read = () => {
    for (let length = 1; length > 0; ) {
      length = readSync(from, bytes);
      const lines = (rest + bytes.latin1Slice(0, length)).split("\n");
      rest = lines.pop();
      for (const line of lines) {
        told.last = line;
        onLine(line);
      }
    }
  };
  const timer = setInterval(read, lookMs);
  told.end = () => {
    clearInterval(timer);
    read();
    closeSync(from);
  };
  return told;
}
