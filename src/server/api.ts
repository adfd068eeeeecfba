/** The public interface of a started node. */
import type { KeyEncoding, ValueEncoding } from "../../native-free-engine/base/value-encoding.ts";
import type {
  Client,
  ConnectOptions,
  EncodingFor,
  EncodingOption,
  KeyEncodingOption,
  KeyOf,
  ValueOf,
} from "../client/api.ts";
import type { NodeId } from "../core/base/ids.ts";
import type { Member } from "../core/ring/ring-state.ts";
import type { ClusterError } from "../errors.ts";

/** A node returned by `startNode`. */
export interface RunningNode extends AsyncDisposable {
  /** The advertised `HOST:PORT` that clients and peers connect to. */
  readonly address: string;
  /** The URL of the node's web console. */
  readonly consoleUrl: string;
  /** The URL for Redis clients. Undefined unless the node was started with `redis`. */
  readonly redisUrl: string | undefined;
  /** The node's ID within its cluster. */
  readonly id: NodeId;
  /** The cluster's ID: 32 hex digits. */
  readonly clusterId: string;
  /** Membership state. A `joining` node serves no requests until its staged join is committed. */
  readonly state: Member["state"];
  /** Resolves when the node is a member. Already resolved unless the node started with `stage`. */
  readonly joined: Promise<void>;
  /** Resolves when the node has left the cluster or was removed. The node can then be closed. */
  readonly left: Promise<void>;
  /**
   * Resolves with the error after the node has shut itself down: its disk failed (LOG_FAILED), it
   * hit a bug (INTERNAL), its staged join was aborted (JOIN_ABORTED), or it duplicates a running node
   * or created a new cluster at the address of another cluster's member (IDENTITY_MISMATCH).
   */
  readonly died: Promise<ClusterError>;
  /** Reloads changed certificate, secret and token files now. The node also checks every 2 s. */
  reload(): void;
  client<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: ConnectOptions & EncodingOption<E> & KeyEncodingOption<"utf8">,
  ): Promise<Client<ValueOf<T, E>, string>>;
  client<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: ConnectOptions & EncodingOption<E> & Partial<KeyEncodingOption<"view">>,
  ): Promise<Client<ValueOf<T, E>>>;
  client<F extends KeyEncoding>(
    options: ConnectOptions & KeyEncodingOption<F>,
  ): Promise<Client<Uint8Array, KeyOf<F>>>;
  /**
   * Connects a client through this node. The caller must close the client. If the node requires
   * authentication, `options` must include a token or certificate.
   */
  client(options?: ConnectOptions): Promise<Client>;
  /**
   * Waits up to 5 s for requests in flight, then releases all resources. Idempotent. Rejects if the
   * final disk writes fail.
   */
  close(): Promise<void>;
}
