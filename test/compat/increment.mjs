/** Adds 1 to a key of a counter bucket. Release 0.1.0 has no `increment`, only the PN-Counter. */
export async function incrementWith({ pnCounter }, bucket, key) {
  if (bucket.increment !== undefined) return bucket.increment(key, 1);
  const { values, context } = await bucket.get(key);
  const counter = values.map(pnCounter.decode).reduce(pnCounter.merge, pnCounter.empty);
  const next = pnCounter.add(counter, { by: 1, writer: "old" });
  return bucket.put(key, pnCounter.encode(next), { context });
}
