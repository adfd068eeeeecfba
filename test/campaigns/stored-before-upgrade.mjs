/**
 * Keys that the previous release writes on both sides of an outage, and that nobody changes afterwards.
 * Their records have concurrent writes without the marks of the newest protocol. The upgrade must change
 * no value, total or expiry time of them.
 */
import assert from "node:assert/strict";

const bucketName = "stored-before-upgrade";
const hourMs = 3_600_000;

const writes = {
  increment: (bucket, key, options) => bucket.increment(key, 7, options),
  "set of a number": (bucket, key, options) => bucket.set(key, 100, options),
  "modify of a number": (bucket, key, options) => bucket.modify(key, (n = 0) => n + 10, options),
  patch: (bucket, key, options) => bucket.patch(key, { [crypto.randomUUID()]: 1 }, options),
  "set of an object": (bucket, key, options) => bucket.set(key, { name: "Ada" }, options),
};
/** The first write of each list also creates the key before the outage. */
const families = [
  ["increment", "set of a number", "modify of a number"],
  ["patch", "set of an object"],
];
/** The TTLs of the write before the outage, and of the writes on its two sides. */
const ttlPatterns = [
  [undefined, undefined, undefined],
  [24 * hourMs, undefined, undefined],
  [undefined, 24 * hourMs, undefined],
  [24 * hourMs, 48 * hourMs, 12 * hourMs],
];

/** One key for each pair of writes of a family, and each pattern of TTLs. */
const cases = families.flatMap((names) =>
  names.flatMap((left) =>
    names.flatMap((right) =>
      ttlPatterns.map((ttls, index) => ({
        key: `${left}, ${right}, TTL pattern ${index}`,
        steps: [names[0], left, right].map((name, step) => ({ name, ttlMs: ttls[step] })),
      })),
    ),
  ),
);

export class StoredBeforeUpgrade {
  /** What each client read before the upgrade, by its name. */
  #expected = new Map();

  /** Writes the keys. Node 1, and then the other nodes, run alone for one write of each. */
  async write(cluster, library) {
    const [first, ...others] = cluster.nodes;
    await writeStep(library, first, 0);
    await cluster.waitUntilHealthy();
    for (const node of others) await cluster.stop(node, "SIGTERM");
    await writeStep(library, first, 1);
    await cluster.stop(first, "SIGTERM");
    await cluster.spawn(...others);
    await writeStep(library, others[0], 2);
    await cluster.spawn(first);
    await cluster.waitUntilHealthy();
  }

  /** The first call records what `clients` read. Later calls check that, and return the number of keys. */
  async check(clients) {
    for (const [name, client] of Object.entries(clients)) {
      const actual = await readAll(client.bucket(bucketName, { valueEncoding: "utf8" }));
      if (!this.#expected.has(name)) this.#expected.set(name, actual);
      assert.deepEqual(actual, this.#expected.get(name), `the ${name} client reads other data`);
    }
    return cases.length;
  }
}

async function writeStep(library, node, step) {
  const options = { timeoutMs: 20_000, routing: "any", valueEncoding: "json" };
  await using client = await library.connect(node.address, options);
  for (const { key, steps } of cases) {
    const { name, ttlMs } = steps[step];
    await writes[name](client.bucket(bucketName), key, { r: 1, w: 1, ttlMs });
  }
}

async function readAll(bucket) {
  const options = { r: 3, strict: true };
  const states = {};
  for (const { key } of cases) {
    const { values, expiries } = await bucket.get(key, options);
    assert(values.length > 0, `${key} is absent`);
    const total = await bucket.getNumber(key, options).catch((error) => {
      if (error.code === "CONFLICT" || error.code === "WRONG_TYPE") return error.code;
      throw error;
    });
    const siblings = values.map((value, index) => `${value} until ${expiries[index]}`).sort();
    states[key] = { total, siblings };
  }
  return states;
}
