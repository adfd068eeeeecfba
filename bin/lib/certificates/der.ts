/**
 * The subset of DER (X.690) needed for X.509 certificates. Each element consists of a tag, a length
 * and content, which may contain nested elements.
 */

const tags = {
  boolean: 0x01,
  integer: 0x02,
  bitString: 0x03,
  octetString: 0x04,
  objectIdentifier: 0x06,
  utf8String: 0x0c,
  utcTime: 0x17,
  generalizedTime: 0x18,
  sequence: 0x30,
  set: 0x31,
} as const;

export function sequence(...parts: readonly Uint8Array[]): Uint8Array {
  return element(tags.sequence, ...parts);
}

export function set(...parts: readonly Uint8Array[]): Uint8Array {
  return element(tags.set, ...parts);
}

/** Encodes big-endian unsigned bytes as a minimal INTEGER. */
export function integer(bytes: Uint8Array): Uint8Array {
  const first = bytes.findIndex((byte) => byte !== 0);
  const digits = first < 0 ? Uint8Array.of(0) : bytes.subarray(first);
  // Prepend a zero byte if the high bit would make the number negative.
  const sign = (digits[0] ?? 0) >= 0x80 ? [Uint8Array.of(0)] : [];
  return element(tags.integer, ...sign, digits);
}

export function booleanTrue(): Uint8Array {
  return element(tags.boolean, Uint8Array.of(0xff));
}

export function octetString(content: Uint8Array): Uint8Array {
  return element(tags.octetString, content);
}

export function bitString(content: Uint8Array, unused = 0): Uint8Array {
  return element(tags.bitString, Uint8Array.of(unused), content);
}

export function utf8String(content: string): Uint8Array {
  return element(tags.utf8String, Buffer.from(content));
}

/** Encodes a dotted OID such as `1.2.840.10045.4.3.2`. */
export function objectIdentifier(dotted: string): Uint8Array {
  const [first = 0, second = 0, ...rest] = dotted.split(".").map(Number);
  const content = Uint8Array.from([40 * first + second, ...rest].flatMap(base128));
  return element(tags.objectIdentifier, content);
}

/** Encodes a date to the second, as UTCTime before 2050 and otherwise as GeneralizedTime. */
export function time(at: Date): Uint8Array {
  const digits = at.toISOString().replace(/\.\d+|[-:T]/g, "");
  if (at.getUTCFullYear() >= 2050) return element(tags.generalizedTime, Buffer.from(digits));
  return element(tags.utcTime, Buffer.from(digits.slice(2)));
}

/**
 * Adds an ASN.1 context-specific tag. Explicit tags wrap DER elements; implicit tags, raw bytes.
 */
export function contextTag(number: number, content: Uint8Array, form: "explicit" | "implicit") {
  return element((form === "explicit" ? 0xa0 : 0x80) | number, content);
}

/** Returns the nested elements with their headers, or an empty list if the input is truncated. */
export function childElements(parent: Uint8Array): readonly Uint8Array[] {
  const parts: Uint8Array[] = [];
  let at = parent.length - contentOf(parent).length;
  while (at < parent.length) {
    const content = contentOf(parent.subarray(at));
    const next = content.byteOffset - parent.byteOffset + content.length;
    if (next <= at || next > parent.length) return [];
    parts.push(parent.subarray(at, next));
    at = next;
  }
  return parts;
}

function contentOf(bytes: Uint8Array): Uint8Array {
  const first = bytes[1] ?? 0;
  if (first < 0x80) return bytes.subarray(2, 2 + first);
  const from = 2 + (first & 0x7f);
  const length = bytes.subarray(2, from).reduce((total, byte) => 256 * total + byte, 0);
  return bytes.subarray(from, from + length);
}

function element(tag: number, ...parts: readonly Uint8Array[]): Uint8Array {
  const length = parts.reduce((total, { length }) => total + length, 0);
  return Buffer.concat([Uint8Array.from([tag, ...encodeLength(length)]), ...parts]);
}

function encodeLength(length: number): readonly number[] {
  if (length < 0x80) return [length];
  return length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
}

/** Encodes 7 bits per byte, with the high bit set on every byte but the last. */
function base128(value: number): readonly number[] {
  const digits = [value & 0x7f];
  for (let left = value >>> 7; left > 0; left >>>= 7) digits.unshift((left & 0x7f) | 0x80);
  return digits;
}
