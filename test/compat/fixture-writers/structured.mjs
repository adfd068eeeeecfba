/** Writes values with `valueEncoding: "structured"`, which release 0.6.0 added. */

const options = { valueEncoding: "structured" };

export async function writeStructuredValues({ open, openEngine }) {
  const engine = await openEngine("structured-engine", { ...options, workers: false });
  for (const [key, value] of Object.entries(sampleValues())) await engine.put(key, value);
  await engine.flush();
  await engine.close();

  const db = await open("structured-open", { ...options, node: { memtableBytes: 65_536 } });
  for (const [key, value] of Object.entries(sampleValues())) await db.set(key, value);
  for (const bucket of [db, db.client.bucket("ordinary", options)]) {
    await bucket.set("patched", { at: new Date(0), tags: new Set(["tea"]), removed: 1n });
    await bucket.patch("patched", { at: new Date(1_000), size: 2n ** 64n, removed: null });
  }
  await db.close();
}

function sampleValues() {
  const shared = { n: 1 };
  return {
    json: { a: [1, "b", null], nested: { ok: true } },
    date: new Date(1_577_836_800_123),
    "invalid date": new Date(Number.NaN),
    bigint: -(2n ** 70n),
    buffer: Buffer.from([0, 255, 10, 128]),
    uint8array: Uint8Array.of(9, 0, 255, 9).subarray(1, 3),
    binary: {
      arrayBuffer: Uint8Array.of(1, 2, 3).buffer,
      dataView: new DataView(Uint8Array.of(4, 5).buffer),
      floats: Float64Array.of(1.5, -0),
      bigints: BigInt64Array.of(-1n),
    },
    map: new Map([
      ["tea", { n: 7 }],
      [1n, new Set([new Date(0)])],
    ]),
    set: new Set(["b", "a", 3]),
    nested: { at: new Date(0), list: [{ size: 10n }, Buffer.from("ab")], tags: new Set(["tea"]) },
    constants: [undefined, Number.NaN, Infinity, -Infinity, -0, { absent: undefined }],
    holes: Object.assign([], { 0: 1, 2: 3 }),
    sparse: Object.assign([], { 1000: "last" }),
    text: {
      pattern: /a+\/b/giu,
      url: new URL("https://example.com/a?b=1"),
      query: new URLSearchParams("a=1&a=2"),
    },
    boxed: [Object(1), Object("a"), Object(true), Object(2n)],
    "like a tagged array": { list: ["$devalue", 7] },
    "like a counter": { type: "pn-counter", note: "not a counter" },
    "shared object": { left: shared, right: shared },
    "cycle/object": cyclic({ name: "a", at: new Date(0) }, (root) => {
      root.child = { parent: root, size: 1n, bytes: Buffer.from([1]) };
    }),
    "cycle/array": cyclic([1], (root) => root.push(root)),
    "cycle/object and set": cyclic({ name: "a" }, (root) => {
      root.self = root;
      root.members = new Set([{ team: root }]);
    }),
    "cycle/root map": cyclic(new Map(), (root) => root.set("self", root)),
    "cycle/root set": cyclic(new Set(), (root) => root.add({ owner: root })),
    "cycle/through map": cyclic({ name: "a", children: new Map() }, (root) => {
      root.children.set("c", { parent: root });
    }),
    "cycle/through set": cyclic({ name: "a", members: new Set() }, (root) => {
      root.members.add({ team: root });
    }),
  };
}

function cyclic(root, link) {
  link(root);
  return root;
}
