/**
 * The stored record of complete partitions: a version byte, the epoch in seven bytes
 * (little-endian), then one bit per partition, least significant bit first.
 */
const recordVersion = 1;
const headBytes = 8;

export function encodeFilled(epoch: number, filled: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(headBytes + Math.ceil(filled.length / 8));
  bytes[0] = recordVersion;
  for (let i = 1, rest = epoch; i < headBytes; i++, rest = Math.floor(rest / 256)) bytes[i] = rest;
  filled.forEach((isFilled, partition) => {
    bytes[headBytes + (partition >> 3)]! |= isFilled << (partition & 7);
  });
  return bytes;
}

/** Returns undefined for a missing or malformed record, so that the node rebuilds everything. */
export function decodeFilled(
  bytes: Uint8Array | undefined,
  partitions: number,
): { readonly epoch: number; readonly filled: Uint8Array } | undefined {
  if (bytes?.length !== headBytes + Math.ceil(partitions / 8)) return undefined;
  if (bytes[0] !== recordVersion) return undefined;
  let epoch = 0;
  for (let i = headBytes - 1; i >= 1; i--) epoch = epoch * 256 + bytes[i]!;
  const filled = new Uint8Array(partitions);
  for (let partition = 0; partition < partitions; partition++) {
    filled[partition] = (bytes[headBytes + (partition >> 3)]! >> (partition & 7)) & 1;
  }
  return { epoch, filled };
}
