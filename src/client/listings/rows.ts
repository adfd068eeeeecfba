/** What a backend gives to the iterator of a `scan` or `keys`: the rows of the listing, a page at a time. */
import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import {
  decodeUtf8Key,
  type KeyEncoding,
  type ValueCodec,
} from "../../../native-free-engine/base/value-encoding.ts";
import type { Pages } from "../../calls/pages.ts";
import { ClusterError } from "../../errors.ts";
import type { PageEntry } from "../../protocol/commands.ts";
import type { BytesInput, Found } from "../api.ts";
import type { KeyPrefix } from "../convert/key-prefix.ts";

/** How a listing turns keys and values into its items. */
export interface RowFormat<T> {
  /** The prefix of the view, which the keys of the items lack. */
  readonly prefix: KeyPrefix;
  readonly keyEncoding: KeyEncoding;
  /** Undefined for a listing without values. */
  readonly values: ValueFormat | undefined;
  itemOf(key: BytesInput, found: Found<unknown> | undefined): T;
}

export interface ValueFormat {
  readonly codec: ValueCodec;
  /** Set for `as: "number"`, which replaces the codec. */
  readonly asNumbers: boolean;
  ofEntry(entry: PageEntry, key: BytesInput): Found<unknown>;
}

export interface Rows<T> {
  /** The number of rows in the current page. A page may be empty although more follow. */
  readonly length: number;
  /** Replaces the page with the next one. Returns false if there is none. */
  load(): boolean | Promise<boolean>;
  /** The key of a row, with the prefix of the view. The caller never sees these bytes. */
  wholeKeyAt(index: number): BytesInput;
  /** Throws if the row cannot be decoded. */
  itemAt(index: number): T;
  /** Idempotent. */
  close(): void;
}

/** The rows of pages that a node sends. Each is decoded when the caller reaches it. */
export class RequestedRows<T> implements Rows<T> {
  readonly #pages: Pages;
  readonly #format: RowFormat<T>;
  #entries: readonly PageEntry[] = [];

  constructor(pages: Pages, format: RowFormat<T>) {
    this.#pages = pages;
    this.#format = format;
  }

  get length(): number {
    return this.#entries.length;
  }

  async load(): Promise<boolean> {
    const { done, value } = await this.#pages.next();
    this.#entries = done ? [] : value.entries;
    return !done;
  }

  wholeKeyAt(index: number): BytesInput {
    return this.#entries[index]!.key.bytes;
  }

  itemAt(index: number): T {
    const entry = this.#entries[index]!;
    const key = keyForCaller(entry.key.bytes, this.#format);
    return this.#format.itemOf(key, this.#format.values?.ofEntry(entry, key));
  }

  close(): void {
    void this.#pages.return(undefined);
  }
}

/** Throws KEY_ENCODING if the listing wants text, and the key is not UTF-8. */
export function keyForCaller(
  wholeKey: Uint8Array,
  { prefix, keyEncoding }: RowFormat<unknown>,
): BytesInput {
  const bytes = prefix.strip(wholeKey);
  return keyEncoding === "utf8" ? decodeUtf8Key(bytes, ClusterError) : copyForCaller(bytes);
}
