/** The first keys of a prefix: a listing, with the changes that a watch has reported applied to it. */
import { valueTypeOf } from "../../core/updates/value-type.ts";
import { type Change, type KeyPage, type ListedKey, listKeys } from "./api.ts";
import { parseKey } from "./bytes.ts";
import type { WatchHandlers } from "./watch.ts";

const keysPerLoad = 100;
const unlisted: KeyPage = { keys: [], next: "" };

/** The last change of each key, by `sortKeyOf`. Undefined for a deleted key. */
type Changes = Map<string, ListedKey | undefined>;

export class KeyListing implements WatchHandlers {
  rows: readonly ListedKey[] = [];
  /** True if keys may follow `rows`. */
  hasMore = true;
  /** The error of the last load. */
  error: unknown;
  /** Increases whenever the number of keys may have changed. */
  revision = 0;
  readonly #bucket: string;
  readonly #prefix: string;
  readonly #onUpdate: () => void;
  #listing = unlisted;
  /** A change overrides the listing, because the watch also reports any later write of its key. */
  #changes: Changes = new Map();
  /** Replaces `#changes` when the keys have been listed again. */
  #changesSinceReset = this.#changes;
  #rowsMax = keysPerLoad;
  #isOutdated = false;
  #resetCount = 0;
  #loading: Promise<void> = Promise.resolve();
  #isClosed = false;

  constructor(bucket: string, prefix: string, onUpdate: () => void) {
    this.#bucket = bucket;
    this.#prefix = prefix;
    this.#onUpdate = onUpdate;
  }

  onReset(): void {
    this.#changesSinceReset = new Map();
    if (this.#resetCount++ > 0) this.revision += 1;
  }

  onReady(): void {
    void this.poll();
  }

  onChanges(changes: readonly Change[]): void {
    for (const change of changes) {
      const [sortKey, row] = [sortKeyOf(change.key), toRow(change)];
      this.#changes.set(sortKey, row);
      this.#changesSinceReset.set(sortKey, row);
    }
    this.revision += 1;
    this.#update();
    if (this.error === undefined) void this.#load();
  }

  /** Lists the keys again. The old rows stay until the new ones have arrived. */
  poll(): Promise<void> {
    this.#isOutdated = true;
    return this.#load();
  }

  loadMore(): Promise<void> {
    this.#rowsMax = this.rows.length + keysPerLoad;
    this.#update();
    return this.#load();
  }

  close(): void {
    this.#isClosed = true;
  }

  /** Loads run one at a time, and never reject. */
  #load(): Promise<void> {
    this.#loading = this.#loading.then(() =>
      this.#fill().catch((error: unknown) => {
        this.error = error;
        this.#update();
      }),
    );
    return this.#loading;
  }

  /** A page may be short or empty before the end of the listing. */
  async #fill(): Promise<void> {
    const isShort = ({ next }: KeyPage, count: number) =>
      !this.#isClosed && next !== null && count < this.#rowsMax;
    if (this.#isOutdated) {
      this.#isOutdated = false;
      const changes = this.#changesSinceReset;
      let listing = unlisted;
      while (isShort(listing, listing.keys.length)) listing = await this.#extend(listing);
      [this.#listing, this.#changes, this.error] = [listing, changes, undefined];
      this.#update();
    }
    while (isShort(this.#listing, this.rows.length)) {
      this.#listing = await this.#extend(this.#listing);
      this.#update();
    }
  }

  async #extend({ keys, next }: KeyPage): Promise<KeyPage> {
    const page = await listKeys(this.#bucket, this.#prefix, next ?? "");
    return { keys: [...keys, ...page.keys], next: page.next };
  }

  #update(): void {
    const { keys, next } = this.#listing;
    const merged: Changes = new Map(keys.map((row) => [sortKeyOf(row.key), row]));
    // A changed key after the last listed one may follow keys that are not listed yet.
    const end = sortKeyOf(keys.at(-1)?.key ?? "");
    for (const [sortKey, row] of this.#changes)
      if (next === null || sortKey <= end) merged.set(sortKey, row);
    const rows = [...merged.keys()].sort().flatMap((sortKey) => merged.get(sortKey) ?? []);
    this.rows = rows.slice(0, this.#rowsMax);
    this.hasMore = next !== null || rows.length > this.#rowsMax;
    this.#onUpdate();
  }
}

/** Returns a string that sorts as the key's bytes do. */
function sortKeyOf(key: string): string {
  return String.fromCharCode(...parseKey(key));
}

function toRow({ key, entry: { values, expiresAt = Infinity } }: Change): ListedKey | undefined {
  if (values.length === 0) return undefined;
  const bytes = values.reduce((sum, { length }) => sum + length, 0);
  const expiry = expiresAt < Infinity && { expiresAt };
  return { key, bytes, siblings: values.length, ...expiry, ...valueTypeOf(values) };
}
