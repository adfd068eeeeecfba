/** Adds 1 to a key of a counter bucket. Release 0.1.0 has no `increment`, only the PN-Counter. */
export function incrementWith({ pnCounter }, bucket, key) {
  if (bucket.increment !== undefined) return bucket.increment(key, 1);
  return bucket.update(key, (bytes) => {
    const counter = bytes === undefined ? pnCounter.empty : pnCounter.decode(bytes);
    return pnCounter.encode(pnCounter.add(counter, { by: 1, writer: "old" }));
  });
}
