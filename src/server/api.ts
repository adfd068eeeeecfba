/** The public interface of a started node. */
import type { Client, ConnectOptions } from "../client/api.ts";
import type { NodeId } from "../core/base/ids.ts";
import type { Member } from "../core/ring/ring-state.ts";
import type { ClusterError } from "../errors.ts";

export interface RunningNode extends AsyncDisposable {
  /** HOST:PORT under which clients and other nodes reach it. */
  readonly address: string;
  readonly id: NodeId;
  readonly clusterId: string;
  /** `joining`: its plan waits to be committed, and it serves nobody until then. */
  readonly state: Member["state"];
  /** Resolves once it is a member: at once, unless it was started with `stage`. */
  readonly joined: Promise<void>;
  /** Resolves once it is no member any more. What it held is with others; it may be closed. */
  readonly left: Promise<void>;
  /**
   * Resolves if the node had to stop by itself, because its disk failed, its plan was taken back,
   * or it founded a cluster where it is a member of another; it is closed then.
   */
  readonly died: Promise<ClusterError>;
  /** Reads again, now, the files of certificates, secrets and tokens that have changed. */
  reload(): void;
  /**
   * A client of the cluster, connected through this node. The caller closes it. Where the node
   * demands a token or certificate, the options must bring one.
   */
  client(options?: ConnectOptions): Promise<Client>;
  /** Idempotent. Settles once nothing is open any more; rejects if the disk refused the end. */
  close(): Promise<void>;
}
