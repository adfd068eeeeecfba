/**
 * A process or thread that opens databases on request, for the lock tests. Its argument is the
 * URL of the engine to load. It answers each command with a code and a message.
 */
import cluster from "node:cluster";
import fs from "node:fs";
import { createInterface } from "node:readline";
import { parentPort } from "node:worker_threads";

const { openEngine } = await import(process.argv[2]);
let engine;

const commands = {
  async open(directory) {
    engine = await openEngine(directory, { workers: false });
  },
  close: () => engine.close(),
  /**
   * Exits without any cleanup. Does not use SIGKILL, because PID 1 of a container cannot send that
   * signal to itself.
   */
  crash: () => process.reallyExit(1),
  /**
   * Exits without closing the engine. Creates the file `gate` in an "exit" listener, and blocks
   * until the test deletes that file.
   */
  exit(gate) {
    process.on("exit", () => blockUntilDeleted(gate));
    process.exit(0);
  },
  setUser: (uid) => process.setuid(Number(uid)),
  /**
   * Makes the next rename block until the test deletes the file `gate`. This pauses the process
   * while it takes over a stale lock.
   */
  pauseBeforeRename(gate) {
    const { renameSync } = fs;
    fs.renameSync = (from, to) => {
      fs.renameSync = renameSync;
      blockUntilDeleted(gate);
      renameSync(from, to);
    };
  },
};

function blockUntilDeleted(gate) {
  fs.writeFileSync(gate, "");
  const cell = new Int32Array(new SharedArrayBuffer(4));
  while (fs.existsSync(gate)) Atomics.wait(cell, 0, 0, 5);
}

async function execute([command, argument]) {
  try {
    await commands[command](argument);
    return { code: "OK", message: "" };
  } catch ({ code, message }) {
    return { code, message };
  }
}

if (parentPort !== null) {
  parentPort.on("message", async (request) => parentPort.postMessage(await execute(request)));
} else if (cluster.isWorker) {
  process.send(await execute(["open", process.argv[3]]));
} else {
  for await (const line of createInterface({ input: process.stdin })) {
    process.stdout.write(`${JSON.stringify(await execute(JSON.parse(line)))}\n`);
  }
}
