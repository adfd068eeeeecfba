/** Public types of `open`. */
import type { WithFileUrls } from "../../native-free-engine/base/absolute-path.ts";
import type {
  KeyEncoding,
  KeyEncodingFor,
  ValueEncoding,
} from "../../native-free-engine/base/value-encoding.ts";
import type {
  Bucket,
  Client,
  ConnectOptions,
  EncodingFor,
  EncodingOption,
  EntryScanOptions,
  Found,
  KeyEncodingOption,
  KeyOf,
  KeyScanOptions,
  NumberOption,
  ResumableScan,
  ValueOf,
} from "../client/api.ts";
import type { NodeConfig } from "../server/config/config.ts";
import type { PathSetting } from "../settings/node-settings.ts";

/** A directory or `":memory:"` ignores `routing`, `dc`, `token` and `tls`. */
export interface OpenOptions extends ConnectOptions {
  /** The consistent bucket to use. It is created if it is missing. Default: `main`. */
  readonly bucket?: string | undefined;
  /**
   * Refuses every write with READ_ONLY, and creates no directory or bucket. A directory needs only
   * read access, and stays unchanged. Default: false.
   */
  readonly readOnly?: boolean | undefined;
  /**
   * How values are converted to and from stored bytes: `json`, `structured` (JSON that also keeps a
   * Date, Map, Set, BigInt or bytes), `utf8` (string), `view` (Uint8Array), `buffer` (Buffer) or
   * your own `{ encode, decode }`. Default: `json`.
   */
  readonly valueEncoding?: ValueEncoding | undefined;
  /** Whether scans yield keys as strings (`utf8`) or as bytes (`view`). Default: `utf8`. */
  readonly keyEncoding?: KeyEncoding | undefined;
  /**
   * `open` serves a directory by running a one-node cluster in the process. These are that node's
   * settings, which apply for as long as this process runs the node. They are unused when `open`
   * connects to a cluster. Without the setting `listen` or `redis`, the node opens no TCP port.
   */
  readonly node?: WithFileUrls<Omit<NodeConfig, "data">, PathSetting> | undefined;
}

/** The result for a key in a scan of a `Database`. A scan yields no absent key, so `value` is defined. */
export interface Scanned<V = unknown> extends Found<V> {
  /** The key's value. It is never undefined, because a scan yields only keys that have a value. */
  readonly value: V;
}

/**
 * A consistent bucket at any location. Its calls are the client's, except that `setMany` and
 * `deleteMany` reject if any key failed. The error's `results` then has each key's outcome.
 */
export interface Database<V = unknown, K = string>
  extends Omit<Bucket<V, K>, "put" | "putMany" | "putSiblings" | "update" | "del" | "scan">,
    AsyncDisposable {
  scan<F extends KeyEncoding = KeyEncodingFor<K>>(
    options: KeyScanOptions<F> & { readonly values: false },
  ): ResumableScan<[key: KeyOf<F>, found: undefined]>;
  scan<F extends KeyEncoding = KeyEncodingFor<K>>(
    options: EntryScanOptions<F> & NumberOption,
  ): ResumableScan<[key: KeyOf<F>, found: Scanned<number>]>;
  scan<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: EntryScanOptions<"utf8"> & KeyEncodingOption<"utf8"> & EncodingOption<E>,
  ): ResumableScan<[key: string, found: Scanned<ValueOf<T, E>>]>;
  scan<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: EntryScanOptions & KeyEncodingOption<"view"> & EncodingOption<E>,
  ): ResumableScan<[key: Uint8Array, found: Scanned<ValueOf<T, E>>]>;
  scan<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: EntryScanOptions<KeyEncodingFor<K>> & EncodingOption<E>,
  ): ResumableScan<[key: K, found: Scanned<ValueOf<T, E>>]>;
  scan<T extends V = V>(
    options: EntryScanOptions<"utf8"> & KeyEncodingOption<"utf8">,
  ): ResumableScan<[key: string, found: Scanned<NoInfer<T>>]>;
  scan<T extends V = V>(
    options: EntryScanOptions & KeyEncodingOption<"view">,
  ): ResumableScan<[key: Uint8Array, found: Scanned<NoInfer<T>>]>;
  scan<T extends V = V>(
    options?: EntryScanOptions<KeyEncodingFor<K>>,
  ): ResumableScan<[key: K, found: Scanned<NoInfer<T>>]>;
  /** As `Bucket.scan`, but the type of each result's `value` excludes undefined. */
  scan(options?: EntryScanOptions<KeyEncodingFor<K>>): ResumableScan<[key: K, found: Scanned<V>]>;
  /**
   * The client that this database uses, as `connect` would return it. Use it to reach other buckets
   * and to run admin commands. It closes with the database.
   */
  readonly client: Client<V, K>;
  /**
   * Waits for pending calls, then ends the watches. Later calls, also by a running `modify` function, reject with CLOSED. Idempotent.
   * The holder of a directory also frees the space of expired and deleted values, for up to 30 s.
   */
  close(): Promise<void>;
}
