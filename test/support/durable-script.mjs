/**
 * An infinite, deterministic sequence of writes for crash tests. Each value holds the index of its
 * operation. A recovered database must match a prefix that includes every acknowledged operation.
 */
import { createHash } from "node:crypto";

const keyCount = 700;

/** Returns operation `i`: a put, a delete or an atomic batch. */
export function operationAt(i) {
  const key = keyAt(i * 7919);
  if (i % 7 === 3) return [{ type: "del", key }];
  const put = { type: "put", key, value: valueAt(i, key) };
  if (i % 5 !== 1) return [put];
  const others = [keyAt(i * 31 + 1), keyAt(i * 17 + 2)].filter((other) => other !== key);
  const more = [...new Set(others)].map((other) => ({
    type: "put",
    key: other,
    value: valueAt(i, other),
  }));
  return [put, ...more];
}

export function isSynced(i) {
  return i % 2 === 0;
}

/**
 * Issues operations from index `from`, up to 12 at a time, until `shouldStop` returns true or a
 * write fails. Returns the index of the next operation.
 */
export async function runScript(engine, from, { shouldStop, onAcknowledged }) {
  let failed = false;
  let i = from;
  while (!shouldStop() && !failed) {
    const window = [];
    for (let left = 1 + (i % 12); left > 0; left--, i++) window.push(issue(engine, i));
    const acknowledge = async (number, promise) => {
      try {
        await promise;
        onAcknowledged(number);
      } catch {
        failed = true;
      }
    };
    const first = i - window.length;
    await Promise.all(window.map((promise, k) => acknowledge(first + k, promise)));
  }
  return i;
}

function issue(engine, i) {
  const operations = operationAt(i);
  const options = { sync: isSynced(i) };
  const [only] = operations;
  if (operations.length > 1) return engine.batch(operations, options);
  if (only.type === "del") return engine.delete(only.key, options);
  return engine.put(only.key, only.value, options);
}

/**
 * Returns how many operations the engine recovered. Throws unless the contents equal the result of
 * the first k operations, for some k between `acknowledged` and `issued`.
 */
export async function recoveredCount(engine, { acknowledged, issued }) {
  const found = new Map();
  let newest = -1;
  for await (const [key, value] of engine.scan()) {
    const text = Buffer.from(value).toString();
    found.set(Buffer.from(key).toString(), text);
    newest = Math.max(newest, Number(text.split(" ", 1)[0]));
  }
  let count = Math.max(newest + 1, acknowledged);
  const state = stateAfter(count);
  for (;;) {
    const difference = firstDifference(state, found);
    if (difference === undefined) break;
    const next = operationAt(count);
    // `count` was derived from the operation indexes in the stored values. A delete stores no
    // value, so `count` may be too low. If the next operation is a delete, apply it and compare
    // again.
    if (next[0].type !== "del" || count >= issued) {
      const counts = `${acknowledged} acknowledged, ${issued} issued, newest ${newest}`;
      throw new Error(`not a prefix: ${counts}; ${difference}`);
    }
    applyTo(state, next);
    count += 1;
  }
  if (count > issued) throw new Error(`${count} operations found, but only ${issued} were issued`);
  return count;
}

function stateAfter(count) {
  const state = new Map();
  for (let i = 0; i < count; i++) applyTo(state, operationAt(i));
  return state;
}

function applyTo(state, operations) {
  for (const { type, key, value } of operations) {
    if (type === "del") state.delete(key);
    else state.set(key, value);
  }
}

function firstDifference(state, found) {
  for (const [key, value] of state) {
    if (found.get(key) === value) continue;
    return `${key}: expected ${value.slice(0, 30)}, found ${found.get(key)?.slice(0, 30)}`;
  }
  for (const key of found.keys()) if (!state.has(key)) return `unexpected key ${key}`;
  return undefined;
}

function keyAt(i) {
  return `key-${String(i % keyCount).padStart(6, "0")}`;
}

function valueAt(i, key) {
  const digest = createHash("md5").update(`${i} ${key}`).digest("hex");
  return `${i} ${digest.repeat(1 + (i % 9))}`;
}
