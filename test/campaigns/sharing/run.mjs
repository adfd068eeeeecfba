/** Lets processes share one directory while they start, exit and are killed, and checks every write. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { open } from "../../../dist/src/index.js";
import { TestProcess } from "../../support/kvctl-process.mjs";

const script = join(import.meta.dirname, "worker.mjs");

/** The ways in which a process ends. With the first two, a holder closes the directory. */
export const allEndings = ["close", "idle", "exit", "kill"];

/** Returns the totals, and a line for each broken promise. */
export async function runSharing({ directory, processes, seconds, endings }) {
  const endsAt = Date.now() + 1000 * seconds;
  const runs = [];
  const runInTurn = async (slot) => {
    for (let turn = 0; Date.now() < endsAt; turn++) {
      const ending = endings[Math.floor(Math.random() * endings.length)];
      runs.push(await runWorker(directory, `${slot}-${turn}`, ending));
    }
  };
  await Promise.all(Array.from({ length: processes }, (_, slot) => runInTurn(slot)));
  const db = await open(directory);
  try {
    const problems = [];
    for (const run of runs) problems.push(...(await findProblems(db, run)));
    const accounts = await db.scan({ prefix: "account/", as: "number" }).toArray();
    const sum = accounts.reduce((total, [, { value }]) => total + value, 0);
    if (sum !== 0) problems.push(`the accounts sum to ${sum}`);
    const total = (count) => runs.reduce((all, run) => all + count(run), 0);
    const killed = total(({ ending }) => Number(ending === "kill"));
    const [acknowledged, failed] = [total((run) => run.acks), total((run) => run.failures.length)];
    return { processes: runs.length, killed, acknowledged, failed, problems };
  } finally {
    await db.close();
  }
}

async function runWorker(directory, name, ending) {
  const command = [process.execPath, script, directory, name, ending];
  const worker = new TestProcess(command, { stdio: "pipe" });
  await worker.prints("\n");
  await sleep(200 + 3000 * Math.random());
  if (ending === "kill") worker.child.kill("SIGKILL");
  else worker.child.stdin.end();
  const code = await worker.exited;
  const lines = worker.stdout.split("\n").slice(0, -1);
  const failures = lines.filter((line) => line !== "ok");
  const acks = lines.length - failures.length;
  return { name, ending, code, stderr: worker.stderr, acks, failures };
}

async function findProblems(db, { name, ending, code, stderr, acks, failures }) {
  const problems = [...failures];
  if (stderr !== "" || (ending !== "kill" && code !== 0)) problems.push(`exit ${code}: ${stderr}`);
  const stored = (await db.getNumber(`count/${name}`)) ?? 0;
  const storedMax = acks + Number(ending === "kill");
  if (stored < acks || stored > storedMax)
    problems.push(`${stored} writes, for ${acks} acknowledged`);
  return problems.map((problem) => `process ${name}: ${problem}`);
}
