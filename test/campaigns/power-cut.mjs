/**
 * Power cuts for real: an ext4 image on a loop mount is shut down without flushing its journal
 * (ioctl FS_IOC_SHUTDOWN, NOLOGFLUSH) while an engine writes to it. After each cut it is mounted
 * again, and the database must hold every write that was acknowledged as synced, and of the rest
 * a prefix.
 *
 *   node test/campaigns/power-cut.mjs [--cycles 100] [--seconds 35] [--seed 1]
 *
 * Exits 0 with "power-cut: N cycles …", or with "power-cut: skipped: why" where the machine does
 * not allow it (not Linux, not root, no loop devices, no python3 to issue the ioctl).
 */
import { execFileSync, spawn } from "node:child_process";
import { closeSync, ftruncateSync, mkdirSync, mkdtempSync, openSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { parseArgs } from "node:util";
import { openEngine, verifyEngine } from "../../dist/native-free-engine/index.js";
import { isSynced, recoveredCount, runScript } from "../support/durable-script.mjs";

const { values } = parseArgs({
  options: {
    cycles: { type: "string", default: "100" },
    seconds: { type: "string", default: "35" },
    seed: { type: "string", default: "1" },
  },
});
const cycles = Number(values.cycles);
const until = performance.now() + 1000 * Number(values.seconds);
const imageBytes = 96 << 20;
/** The power stays on for this long after a cycle's first write. */
const onMsMax = 40;

/** Cuts when told to, and answers. Starting a process for each cut takes longer than a cycle. */
const cutter = `
import fcntl, os, struct, sys
for line in sys.stdin:
    fd = os.open(sys.argv[1], os.O_RDONLY)
    fcntl.ioctl(fd, 0x8004587D, struct.pack("I", 2))
    os.close(fd)
    print("cut", flush=True)
`;

const scratch = mkdtempSync(join(tmpdir(), "everwrite-power-"));
const image = join(scratch, "image");
const mountPoint = join(scratch, "mount");
const database = join(mountPoint, "db");
let mounted = false;
let helper;

process.on("exit", cleanUp);
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(130));
const reason = whyNot();
if (reason === undefined) await run();
else console.log(`power-cut: skipped: ${reason}`);

async function run() {
  const random = randomFrom(Number(values.seed));
  const cut = startCutter();
  const counts = { cycles: 0, acknowledged: 0, lost: 0 };
  let acknowledged = 0;
  let issued = 0;
  for (; counts.cycles < cycles && performance.now() < until; counts.cycles++) {
    const engine = await openEngine(database, { memtableBytes: 16 << 10, workers: false });
    const from = await recoveredCount(engine, { acknowledged, issued });
    counts.lost += issued - from;
    acknowledged = from;
    let isOff = false;
    const cutting = sleep(random() * onMsMax).then(() => {
      isOff = true;
      return cut();
    });
    issued = await runScript(engine, from, {
      isOver: () => isOff && random() < 0.5,
      onAcknowledged: (i) => {
        // A sync that runs while the power goes may say that it succeeded: measured without an
        // engine, the kernel does so in 13 of 150 shutdowns. After a real cut nobody would hear.
        if (isSynced(i) && !isOff) acknowledged = Math.max(acknowledged, i + 1);
      },
    });
    await cutting;
    counts.acknowledged += acknowledged - from;
    // Nothing that it still wants to write arrives; this only lets go of its files.
    await engine.close().catch(() => {});
    unmount();
    mount();
  }
  const engine = await openEngine(database);
  await recoveredCount(engine, { acknowledged, issued });
  await engine.close();
  const report = await verifyEngine(database);
  if (!report.ok) throw new Error(`verify: ${JSON.stringify(report.problems)}`);
  helper.stdin.end();
  console.log(
    `power-cut: ${counts.cycles} cycles, ${counts.acknowledged} writes acknowledged as synced, ` +
      `all there; ${counts.lost} unacknowledged ones were lost`,
  );
}

/** Says why this cannot be done here, having prepared everything if it can. */
function whyNot() {
  if (process.platform !== "linux") return "the ioctl is one of Linux";
  if (process.getuid() !== 0) return "mounting needs root";
  try {
    const file = openSync(image, "w");
    ftruncateSync(file, imageBytes);
    closeSync(file);
    mkdirSync(mountPoint);
    command("python3", ["-c", "import fcntl"]);
    command("mkfs.ext4", ["-q", "-F", image]);
    mount();
    // Once, to see whether the kernel does it here.
    execFileSync("python3", ["-c", cutter, mountPoint], { input: "cut\n", stdio: "pipe" });
    unmount();
    mount();
    return undefined;
  } catch (error) {
    return String(error.stderr?.toString().trim() || error.message)
      .split("\n")
      .at(-1);
  }
}

function startCutter() {
  // It must not stand in the file system that it cuts.
  helper = spawn("python3", ["-c", cutter, mountPoint], { stdio: ["pipe", "pipe", "inherit"] });
  const lines = createInterface({ input: helper.stdout });
  return () =>
    new Promise((resolve) => {
      lines.once("line", resolve);
      helper.stdin.write("cut\n");
    });
}

function mount() {
  command("mount", ["-o", "loop", "-t", "ext4", image, mountPoint]);
  mounted = true;
}

function unmount() {
  command("umount", [mountPoint]);
  mounted = false;
}

function command(program, args) {
  execFileSync(program, args, { stdio: "pipe" });
}

function cleanUp() {
  helper?.kill();
  try {
    if (mounted) command("umount", [mountPoint]);
  } catch {
    // Files may still be open in it: then it goes when the last of them is closed.
    execFileSync("umount", ["--lazy", mountPoint]);
  }
  rmSync(scratch, { recursive: true, force: true });
}

function sleep(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

function randomFrom(seed) {
  let state = seed >>> 0;
  return () => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return state / 2 ** 32;
  };
}
