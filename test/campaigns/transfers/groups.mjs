/** Runs transactions and single-key calls on groups of three to five keys, and records them. */
import { HistoryLoad, randomBelow } from "../linearizability/history.mjs";

const activeGroups = 2;
/** The checker's time grows exponentially with a group's uncertain writes, so groups are retired. */
const operationsPerGroup = 80;

/** The first key of each group is a counter. */
export class GroupLoad extends HistoryLoad {
  usedKeys() {
    const groups = new Set(this.history.map(({ key }) => groupOf(key)));
    return [...groups].flatMap(keysOf);
  }

  async operate(bucket, id) {
    const generation = Math.floor(id / (activeGroups * operationsPerGroup));
    const group = `${generation * activeGroups + randomBelow(activeGroups)}`;
    const keys = shuffled(keysOf(group));
    const choice = randomBelow(4);
    if (choice === 0) return this.operateOnKey(bucket, id, keys[0], isCounter(keys[0]));
    // A read of the whole group is an operation of its own, or gives the versions for conditions.
    const gets = keys.map((key) => ({ kind: "get", key }));
    const read = choice === 1 ? undefined : await atomic(this, bucket, group, gets);
    if (choice === 2) return;
    const chosen = keys.slice(0, 2 + randomBelow(keys.length - 1));
    const steps = chosen.map((key, index) => randomStep(key, `v${id}`, read?.steps[index]));
    await atomic(this, bucket, group, steps);
  }
}

/**
 * Returns one group's history, altered so that a transaction reads one value of an earlier
 * transaction, but misses another.
 */
export function withFracturedRead(history) {
  const acknowledged = history.filter(({ kind, outcome }) => kind === "atomic" && outcome === "ok");
  const stepOf = ({ steps }, kind, key) =>
    steps.find((one) => one.kind === kind && one.key === key);
  for (const write of acknowledged) {
    const [seen, missed] = write.steps.filter(({ kind }) => kind === "set");
    if (missed === undefined) continue;
    const earlier = acknowledged.find(
      (op) => op.return < write.call && stepOf(op, "set", missed.key),
    );
    const read = acknowledged.find(
      (op) => stepOf(op, "get", seen.key)?.value === seen.value && stepOf(op, "get", missed.key),
    );
    if (earlier === undefined || read === undefined) continue;
    const { value, version } = stepOf(earlier, "set", missed.key);
    const steps = read.steps.map((one) =>
      one.key === missed.key ? { ...one, value, version } : one,
    );
    return history
      .filter(({ key }) => groupOf(key) === write.key)
      .map((op) => (op === read ? { ...read, steps } : op));
  }
  throw new Error("the history has no transaction that reads a transaction of two sets");
}

export function groupOf(key) {
  return key.split("/")[0];
}

function keysOf(group) {
  return Array.from({ length: 3 + (Number(group) % 3) }, (_, slot) => `${group}/${slot}`);
}

function isCounter(key) {
  return key.endsWith("/0");
}

/** `read` is an earlier get of the key, if there was one. */
function randomStep(key, value, read) {
  const choice = randomBelow(6);
  if (choice === 0) return { kind: "get", key };
  if (isCounter(key)) return { kind: "increment", key };
  const expected = choice === 1 || randomBelow(2) === 0 ? read?.value : undefined;
  const condition = expected === "" ? { ifAbsent: true } : { ifVersion: read?.version };
  const step = expected === undefined ? { key } : { key, expected, condition };
  if (choice === 1 && expected !== undefined) return { ...step, kind: "check" };
  if (choice === 2 && expected !== "") return { ...step, kind: "delete", value: "" };
  return { ...step, kind: "set", value };
}

function atomic(load, bucket, group, steps) {
  const operations = steps.map(({ kind, key, value, condition }) => ({
    type: kind,
    key,
    ...condition,
    ...(kind === "set" && { value }),
    ...(kind === "increment" && { by: 1 }),
  }));
  return load.record({ key: group, kind: "atomic", steps }, async () => {
    const results = await bucket.atomic(operations);
    const withResult = (step, index) => {
      const { value = step.value ?? "", version } = results[index];
      return { ...step, value: `${value}`, version };
    };
    return { steps: steps.map(withResult) };
  });
}

function shuffled(items) {
  const rest = [...items];
  return items.map(() => rest.splice(randomBelow(rest.length), 1)[0]);
}
