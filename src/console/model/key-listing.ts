/** The first rows of a prefix: a listing, with the changes that a watch has reported applied to it. */
import { valueTypeOf } from "../../core/updates/value-type.ts";
import type { Change } from "./api.ts";
import { formatPath, type SortKey, sortKeyOf } from "./folders.ts";
import { KeyPages, type ListScope, type Page } from "./key-pages.ts";
import { isPreviewable, type PreviewedKey, previewOf } from "./preview.ts";
import type { WatchHandlers } from "./watch.ts";

const rowsPerLoad = 100;

export interface Row extends PreviewedKey {
  /** For a folder, `key` is its prefix, and `expiresAt` is that of its first known key. */
  readonly isFolder?: boolean;
}

/** The last change of each key. Undefined for a deleted key. */
type Changes = Map<SortKey, PreviewedKey | undefined>;

export class KeyListing implements WatchHandlers {
  rows: readonly Row[] = [];
  /** True if keys may follow `rows`. */
  hasMore = true;
  /** The error of the last load. */
  error: unknown;
  /** Increases whenever the number of keys may have changed. */
  revision = 0;
  readonly #pages: KeyPages;
  readonly #onUpdate: () => void;
  #listing: Page;
  /** A change overrides the listing, because the watch also reports any later write of its key. */
  #changes: Changes = new Map();
  /** Replaces `#changes` when the keys have been listed again. */
  #changesSinceReset = this.#changes;
  #rowsMax = rowsPerLoad;
  #isOutdated = false;
  #resetCount = 0;
  #loading: Promise<void> = Promise.resolve();
  #isClosed = false;

  constructor(scope: ListScope, onUpdate: () => void) {
    this.#pages = new KeyPages(scope);
    this.#listing = { keys: [], next: this.#pages.first };
    this.#onUpdate = onUpdate;
  }

  /** True if too few owners of a partition key replied, so that `rows` may be incomplete. */
  get isDegraded(): boolean {
    return this.#listing.isDegraded === true;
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
    this.#rowsMax = this.rows.length + rowsPerLoad;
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
    const isShort = ({ next }: Page, count: number) =>
      !this.#isClosed && next !== null && count < this.#rowsMax;
    if (this.#isOutdated) {
      this.#isOutdated = false;
      const changes = this.#changesSinceReset;
      let listing: Page = { keys: [], next: this.#pages.first };
      while (isShort(listing, listing.keys.length)) listing = await this.#extend(listing);
      [this.#listing, this.#changes, this.error] = [listing, changes, undefined];
      this.#update();
    }
    await this.#checkFolders();
    while (isShort(this.#listing, this.rows.length)) {
      this.#listing = await this.#extend(this.#listing);
      this.#update();
    }
  }

  async #extend(listing: Page): Promise<Page> {
    if (listing.next === null) return listing;
    const page = await this.#pages.read(listing.next);
    const isDegraded = listing.isDegraded === true || page.isDegraded === true;
    return { keys: [...listing.keys, ...page.keys], next: page.next, isDegraded };
  }

  /**
   * Replaces the listed key of a folder once it is deleted, or removes the folder if no key follows.
   * The watch reports any new key that precedes it.
   */
  async #checkFolders(): Promise<void> {
    for (const listed of this.#listing.keys) {
      const sortKey = sortKeyOf(listed.key);
      const folder = this.#pages.folderOf(sortKey);
      if (folder === undefined || !this.#isDeleted(sortKey) || this.#isClosed) continue;
      const successor = await this.#pages.nextInFolder(listed.key, folder);
      const keys = this.#listing.keys.flatMap((one) => (one === listed ? successor.keys : one));
      const isDegraded = this.isDegraded || successor.isDegraded === true;
      this.#listing = { ...this.#listing, keys, isDegraded };
      this.#update();
    }
  }

  #isDeleted(key: SortKey): boolean {
    return this.#changes.has(key) && this.#changes.get(key) === undefined;
  }

  #update(): void {
    const { keys, next } = this.#listing;
    const merged: Changes = new Map(keys.map((row) => [sortKeyOf(row.key), row]));
    // A changed key after the last listed one may follow keys that are not listed yet.
    const end = sortKeyOf(keys.at(-1)?.key ?? "");
    for (const [sortKey, row] of this.#changes) {
      // A listed folder stays until `#checkFolders` finds it empty.
      if (row === undefined && this.#pages.folderOf(sortKey) !== undefined) continue;
      if (next === null || sortKey <= end) merged.set(sortKey, row);
    }
    const rows = this.#toRows(merged);
    this.rows = rows.slice(0, this.#rowsMax);
    this.hasMore = next !== null || rows.length > this.#rowsMax;
    this.#onUpdate();
  }

  /** Sorts the keys, and replaces those of each folder with one row. */
  #toRows(keys: Changes): Row[] {
    const rows: Row[] = [];
    let lastFolder: SortKey | undefined;
    for (const sortKey of [...keys.keys()].sort()) {
      const row = keys.get(sortKey);
      if (row === undefined) continue;
      const folder = this.#pages.folderOf(sortKey);
      if (folder === undefined) rows.push(row);
      else if (folder !== lastFolder) {
        const expiry = row.expiresAt !== undefined && { expiresAt: row.expiresAt };
        rows.push({ key: formatPath(folder), isFolder: true, ...expiry });
      }
      lastFolder = folder;
    }
    return rows;
  }
}

function toRow({ key, entry: { values, expiresAt = Infinity } }: Change): PreviewedKey | undefined {
  if (values.length === 0) return undefined;
  const bytes = values.reduce((sum, { length }) => sum + length, 0);
  const expiry = expiresAt < Infinity && { expiresAt };
  const row = { key, bytes, siblings: values.length, ...expiry, ...valueTypeOf(values) };
  return isPreviewable(row) ? { ...row, preview: previewOf(values[0]) } : row;
}
