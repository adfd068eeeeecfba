/** Whether clients could bear what they noticed of the changes that `npm run changes` makes. */
import { cpus } from "node:os";

const ratioMax = 2;
const slackMs = 10;
const wasteMax = 1.05;
const p999MsMax = 300;
/** Of all cores, what other programs may use on a calm machine. */
const othersMax = 0.2;
const lookMs = 2_000;

/** Prints why, and gives the exit code. `others`: the part of the machine that is not ours. */
export function checkGoals(rows, others) {
  let missed = isLate(rows, others);
  for (const name of new Set(rows.map((row) => row.name))) {
    const own = rows.filter((row) => row.name === name);
    const ratios = own.map(({ ratio }) => ratio).sort((a, b) => a - b);
    const ratio = ratios[Math.floor(ratios.length / 2)];
    const failed = own.reduce((sum, row) => sum + row.failed + row.peace.failed, 0);
    const isSlow = ratio > ratioMax && own.some(({ above }) => above > slackMs);
    const isWasteful = own.some(({ waste }) => waste !== undefined && waste > wasteMax);
    missed ||= failed > 0 || isSlow || isWasteful;
    const [least, most] = [ratios[0], ratios.at(-1)].map((each) => each.toFixed(2));
    console.log(`${name}: p99 ${ratio.toFixed(2)} x that in peace (${least} to ${most})`);
  }
  if (missed) console.log("missed");
  return missed ? 1 : 0;
}

/** Says of the slowest stretch whether it met the goal. */
function isLate(rows, others) {
  const worst = Math.max(...rows.flatMap(({ p999, peace }) => [p999, peace.p999]));
  const isMet = worst <= p999MsMax;
  const isCalm = others <= othersMax;
  const busy = `not judged: others use ${(others * 100).toFixed(0)} % of the machine`;
  const verdict = isMet ? "met" : isCalm ? "missed" : busy;
  console.log(`99.9 % of requests within ${worst.toFixed(0)} ms, goal ${p999MsMax} ms: ${verdict}`);
  return !isMet && isCalm;
}

/** The part of all cores that is in use for a while. */
export async function measureCpuUse() {
  const sum = () => {
    const times = cpus().map((cpu) => cpu.times);
    const idle = times.reduce((all, each) => all + each.idle, 0);
    return { idle, all: times.flatMap(Object.values).reduce((all, each) => all + each, 0) };
  };
  const began = sum();
  await new Promise((resolve) => setTimeout(resolve, lookMs));
  const ended = sum();
  return 1 - (ended.idle - began.idle) / (ended.all - began.all);
}
