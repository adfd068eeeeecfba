/** Lists or counts the keys of one view of a sole member in this thread. A view shows one instant. */

import { utf8Slice } from "../../../native-free-engine/base/text.ts";
import { LazyKey } from "../../model/base/key.ts";
import { rangeAfter } from "../../model/base/key-range.ts";
import { pageKeysMax } from "../../model/base/limits.ts";
import { copyRangeToSlab, copyToSlab } from "../../model/base/slab.ts";
import type { Sibling } from "../../model/versions/versions.ts";
import type { SignVersion } from "../../protocol/codec/signed-context.ts";
import type { ListedKey } from "../../protocol/local-calls.ts";
import type { ReadView, ViewListing, VisitEntry } from "../../protocol/local-reads.ts";
import type { BytesInput, Found } from "../api.ts";
import type { LocalNode } from "../connection/transport.ts";
import { LazyContext } from "../convert/lazy-context.ts";
import { decodedFoundOf, foundBytesOf } from "../convert/local-results.ts";
import { decodeFound, numberFound } from "../convert/results.ts";
import type { ExecutorCalls } from "../executor/executor-calls.ts";
import { keyForCaller, type RowFormat, type Rows } from "./rows.ts";
import type { BucketScan } from "./scan-pages.ts";

/** A caller may leave its loop early, so the first page of a long listing is short. */
const firstPageKeys = 64;
/** The results of a longer page would survive a young-generation GC more often. */
const pageKeys = 256;

/** Releases the view of a listing that the caller has dropped before its end. */
const abandonedViews = new FinalizationRegistry<ReadView>((view) => view.close());

/** A row that is converted when the caller reaches it, because that throws, or runs the caller's decoder. */
class LateRow<T> {
  readonly convert: () => T;

  constructor(convert: () => T) {
    this.convert = convert;
  }
}

/** Reads the pages of a view. Each has the listing's timeout, and starts in a turn that has time left. */
class ViewPages {
  readonly #executor: ExecutorCalls;
  readonly #node: LocalNode;
  readonly #view: ReadView;
  readonly #scan: BucketScan;
  readonly #listing: ViewListing;

  constructor(executor: ExecutorCalls, node: LocalNode, view: ReadView, scan: BucketScan) {
    const { range, reverse, after, keysOnly = false } = scan;
    this.#executor = executor;
    this.#node = node;
    this.#view = view;
    this.#scan = scan;
    const rest = after === undefined ? range : rangeAfter(range, after.bytes, reverse);
    this.#listing = view.list({ range: rest, reverse, keysOnly });
  }

  get isDone(): boolean {
    return this.#listing.isDone;
  }

  get keyCount(): number {
    return this.#listing.keyCount;
  }

  read(countMax: number, visit: VisitEntry | undefined): Promise<void> | void {
    const [node, scan] = [this.#node, this.#scan];
    const read = () =>
      this.#executor.readView(scan, () =>
        node.readPage(scan, () => this.#listing.read(countMax, visit)),
      );
    return node.hasTimeLeft ? read() : this.#executor.waitForTime(node, scan).then(read);
  }

  close(): void {
    this.#view.close();
  }
}

export async function countInView(
  executor: ExecutorCalls,
  node: LocalNode,
  view: ReadView,
  scan: BucketScan,
): Promise<number> {
  const pages = new ViewPages(executor, node, view, scan);
  try {
    while (!pages.isDone && pages.keyCount < scan.limit) {
      const reading = pages.read(Math.min(pageKeysMax, scan.limit - pages.keyCount), undefined);
      if (reading !== undefined) await reading;
    }
    return pages.keyCount;
  } finally {
    pages.close();
  }
}

class KeyWithEntry extends LazyKey implements ListedKey {
  entry: Uint8Array | undefined;
}

/** Returns the first keys of a listing, at least one unless `isLast`, and closes the view. */
export async function firstKeysInView(
  executor: ExecutorCalls,
  node: LocalNode,
  view: ReadView,
  scan: BucketScan,
): Promise<{ readonly keys: readonly ListedKey[]; readonly isLast: boolean }> {
  const pages = new ViewPages(executor, node, view, scan);
  const keys: ListedKey[] = [];
  const visit: VisitEntry = (buffer, start, end, _value, entry) => {
    const key = new KeyWithEntry(scan.bucket, copyRangeToSlab(buffer, start, end - start));
    key.entry = entry && copyRangeToSlab(entry.bytes, entry.valueAt, entry.valueLength);
    keys.push(key);
  };
  try {
    while (keys.length === 0 && !pages.isDone) await pages.read(pageKeysMax, visit);
    return { keys, isLast: pages.isDone };
  } finally {
    pages.close();
  }
}

/** Decodes text and JSON straight from the engine's blocks, so it decodes a whole page at once. */
export class ViewRows<T> implements Rows<T> {
  readonly #view: ReadView;
  readonly #pages: ViewPages;
  readonly #bucket: string;
  readonly #format: RowFormat<T>;
  readonly #sign: SignVersion;
  /** The prefix of the view, if the listing can decode its keys and values without a copy. */
  readonly #textPrefix: string | undefined;
  #remaining: number;
  #pageKeys = firstPageKeys;
  #wholeKeys: BytesInput[] = [];
  #items: (T | LateRow<T>)[] = [];
  #isRegistered = false;

  constructor(
    executor: ExecutorCalls,
    node: LocalNode,
    view: ReadView,
    scan: BucketScan,
    format: RowFormat<T>,
  ) {
    const { prefix, keyEncoding, values } = format;
    const isText =
      keyEncoding === "utf8" && (!values || (values.codec.isText && !values.asNumbers));
    this.#view = view;
    this.#pages = new ViewPages(executor, node, view, scan);
    this.#bucket = scan.bucket;
    this.#format = format;
    this.#sign = node.signVersion;
    this.#textPrefix = isText ? prefix.text : undefined;
    this.#remaining = scan.limit;
  }

  get length(): number {
    return this.#items.length;
  }

  load(): boolean | Promise<boolean> {
    if (this.#isDone) return false;
    this.#wholeKeys = [];
    this.#items = [];
    const reading = this.#pages.read(Math.min(this.#pageKeys, this.#remaining), this.#visit);
    return reading === undefined ? this.#onPage() : reading.then(() => this.#onPage());
  }

  wholeKeyAt(index: number): BytesInput {
    return this.#wholeKeys[index]!;
  }

  itemAt(index: number): T {
    const item = this.#items[index] as T | LateRow<T>;
    return item instanceof LateRow ? item.convert() : item;
  }

  close(): void {
    this.#pages.close();
    if (this.#isRegistered) abandonedViews.unregister(this);
    this.#isRegistered = false;
  }

  get #isDone(): boolean {
    return this.#remaining === 0 || this.#pages.isDone;
  }

  #onPage(): true {
    this.#remaining -= this.#items.length;
    this.#pageKeys = pageKeys;
    if (this.#isDone) this.close();
    else if (!this.#isRegistered) {
      abandonedViews.register(this, this.#view, this);
      this.#isRegistered = true;
    }
    return true;
  }

  readonly #visit: VisitEntry = (buffer, start, end, stored) => {
    const prefix = this.#textPrefix;
    const format = this.#format;
    const key = prefix === undefined ? "" : utf8Slice(buffer, start + format.prefix.length, end);
    // Invalid UTF-8 decodes to U+FFFD.
    if (prefix === undefined || key.includes("\ufffd")) {
      this.#addLate(copyToSlab(buffer.subarray(start, end)), stored);
      return;
    }
    const wholeKey = prefix + key;
    let found: Found<unknown> | undefined;
    if (stored !== undefined) {
      const context = new LazyContext(this.#sign, this.#bucket, wholeKey, stored.dot, 0);
      try {
        found = decodedFoundOf(stored, context, format.values!.codec, key);
      } catch {
        this.#addLate(Buffer.from(wholeKey), stored);
        return;
      }
    }
    this.#wholeKeys.push(wholeKey);
    this.#items.push(format.itemOf(key, found));
  };

  #addLate(wholeKey: Uint8Array, stored: Sibling | undefined): void {
    const format = this.#format;
    const bytes =
      stored &&
      foundBytesOf(stored, new LazyContext(this.#sign, this.#bucket, wholeKey, stored.dot, 0));
    const convert = (): T => {
      const key = keyForCaller(wholeKey, format);
      if (bytes === undefined) return format.itemOf(key, undefined);
      const { codec, asNumbers } = format.values!;
      return format.itemOf(
        key,
        asNumbers ? numberFound(bytes, key) : decodeFound(bytes, codec, key),
      );
    };
    this.#wholeKeys.push(wholeKey);
    this.#items.push(new LateRow(convert));
  }
}
