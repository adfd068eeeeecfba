/**
 * Encodes small binary WebSocket frames (RFC 6455, section 5.2) in one buffer. `ws` writes the header
 * and the payload separately, which takes a corked stream and a vectored write for each frame.
 */

/** An accepted connection sends no masking key. A client sends random keys, and a peer zeros. */
export type MaskingKey = "none" | "zero" | "random";

/** Frames up to this size come from Node's buffer pool. */
export const smallPayloadBytesMax = 4_000;

const finalBinaryFrame = 0x82;
const maskBit = 0x80;
/** In place of the length, this value announces a length of 16 bits. */
const extendedLength = 126;

export function encodeSmallFrame(payload: Uint8Array, key: "none" | "zero"): Buffer {
  const { length } = payload;
  const keyAt = length < extendedLength ? 2 : 4;
  const payloadAt = key === "zero" ? keyAt + 4 : keyAt;
  const frame = Buffer.allocUnsafe(payloadAt + length);
  frame[0] = finalBinaryFrame;
  frame[1] = (key === "zero" ? maskBit : 0) | Math.min(length, extendedLength);
  if (length >= extendedLength) frame.writeUInt16BE(length, 2);
  if (key === "zero") frame.writeUInt32BE(0, keyAt);
  frame.set(payload, payloadAt);
  return frame;
}
