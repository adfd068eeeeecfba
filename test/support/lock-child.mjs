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
  /** Skips all cleanup. PID 1 of a container cannot send itself SIGKILL. */
  crash: () => process.reallyExit(1),
  /** Exits without close(), and blocks in an "exit" listener until `gate` is deleted. */
  exit(gate) {
    process.on("exit", () => blockUntilDeleted(gate));
    process.exit(0);
  },
  setUser: (uid) => process.setuid(Number(uid)),
  /** Blocks before the next rename until `gate` is deleted, to pause during a takeover. */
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
