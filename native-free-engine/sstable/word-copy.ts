/**
 * Copies short byte ranges 8 bytes at a time. For 100 bytes, this is several times faster than a
 * byte loop, and than `set`, which needs a new view for each range.
 */

/** Above this length, `set` is faster. */
const wordCopyBytesMax = 2048;
const views = new WeakMap<Uint8Array, DataView>();

/** Remembers the DataView of the last buffer, because a caller often passes one many times. */
export class ViewCache {
  #bytes: Uint8Array | undefined;
  #view: DataView = new DataView(new ArrayBuffer(0));

  viewOf(bytes: Uint8Array): DataView {
    if (bytes !== this.#bytes) {
      this.#bytes = bytes;
      this.#view = views.get(bytes) ?? createView(bytes);
    }
    return this.#view;
  }
}

function createView(bytes: Uint8Array): DataView {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  views.set(bytes, view);
  return view;
}

/** Copies `length` bytes. The ranges must not overlap. */
export function copyWords(
  source: DataView,
  from: number,
  target: DataView,
  to: number,
  length: number,
): void {
  if (length < 8 || length > wordCopyBytesMax) {
    copyBytes(source, from, target, to, length);
    return;
  }
  const last = (length - 8) | 0;
  for (let i = 0; i < length; i = (i + 8) | 0) {
    // The last word overlaps the one before it, so that no byte outside the range is accessed.
    const at = i < last ? i : last;
    const word = source.getFloat64((from + at) | 0, true);
    // A double keeps its exact bits unless it is a NaN.
    if (Number.isNaN(word)) copyBytes(source, from + at, target, to + at, 8);
    else target.setFloat64((to + at) | 0, word, true);
  }
}

function copyBytes(source: DataView, from: number, target: DataView, to: number, length: number) {
  if (length <= 8) {
    for (let i = 0; i < length; i++) target.setUint8(to + i, source.getUint8(from + i));
    return;
  }
  const bytes = new Uint8Array(source.buffer, source.byteOffset + from, length);
  new Uint8Array(target.buffer, target.byteOffset + to, length).set(bytes);
}
