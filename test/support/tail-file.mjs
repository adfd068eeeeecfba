/** Follows a log file like `tail -f`. Unlike a pipe, a file never blocks the writing process. */
import { closeSync, openSync, readSync } from "node:fs";

const pollIntervalMs = 20;

/**
 * Calls `onLine` for each line of a growing file. In the returned object, `last` is the latest
 * line, and `end()` reads the remaining lines and closes the file.
 */
export function tailFile(path, onLine) {
  const fd = openSync(path, "r");
  const bytes = Buffer.alloc(1 << 16);
  const tail = { last: "", end: () => undefined };
  let rest = "";
  const read = () => {
    for (let length = 1; length > 0; ) {
      length = readSync(fd, bytes);
      const lines = (rest + bytes.latin1Slice(0, length)).split("\n");
      rest = lines.pop();
      for (const line of lines) {
        tail.last = line;
        onLine(line);
      }
    }
  };
  const timer = setInterval(read, pollIntervalMs);
  tail.end = () => {
    clearInterval(timer);
    read();
    closeSync(fd);
  };
  return tail;
}
