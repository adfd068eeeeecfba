/**
 * The stored record of complete partitions: a version byte, the epoch in seven bytes
 * (little-endian), then one bit per partition, least significant bit first.
 */
const recordVersion = 1;
const headerBytes = 8;

export function encodeReplicaState(epoch: number, complete: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(headerBytes + Math.ceil(complete.length / 8));
  bytes[0] = recordVersion;
  for (let i = 1, rest = epoch; i < headerBytes; i++, rest = Math.floor(rest / 256))
    bytes[i] = rest;
  complete.forEach((isComplete, partition) => {
    bytes[headerBytes + (partition >> 3)]! |= isComplete << (partition & 7);
  });
  return bytes;
}

/** Returns undefined for a missing or malformed record, so that the node rebuilds everything. */
export function decodeReplicaState(
  bytes: Uint8Array | undefined,
  partitions: number,
): { readonly epoch: number; readonly complete: Uint8Array } | undefined {
  if (bytes?.length !== headerBytes + Math.ceil(partitions / 8)) return undefined;
  if (bytes[0] !== recordVersion) return undefined;
  let epoch = 0;
  for (let i = headerBytes - 1; i >= 1; i--) epoch = epoch * 256 + bytes[i]!;
  const complete = new Uint8Array(partitions);
  for (let partition = 0; partition < partitions; partition++) {
    complete[partition] = (bytes[headerBytes + (partition >> 3)]! >> (partition & 7)) & 1;
  }
  return { epoch, complete };
}
