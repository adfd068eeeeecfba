/** The engine snapshots that backups and exports read. The core decides how long they stay open. */
import { measureUsableSpace } from "../../../native-free-engine/online-repair.ts";
import type { StoreOutcome, StoreWorkOf } from "../../core/events.ts";
import { ClusterError } from "../../errors.ts";
import type { StoreContext } from "../store-context.ts";
import { type PastState, readRangePage } from "./listings.ts";

interface StoreSnapshot extends PastState {
  /** The most usable disk space that a check has found. */
  usableBytes: number;
}

export class StoreSnapshots {
  readonly #context: StoreContext;
  readonly #snapshots = new Map<number, StoreSnapshot>();

  constructor(context: StoreContext) {
    this.#context = context;
  }

  open(handle: number): StoreOutcome {
    const { engine, partitions, clock } = this.#context;
    this.#context.index.checkComplete();
    const watermarks = Array.from({ length: partitions }, (_, partition) =>
      this.#context.watermarks.effectiveAt(partition, clock.now()),
    );
    const [snapshot, horizons] = [engine.snapshot(), this.#context.horizons.copy()];
    this.#snapshots.set(handle, { snapshot, watermarks, horizons, usableBytes: 0 });
    return { kind: "snapshot", rounds: watermarks.map(({ round }) => round) };
  }

  /** A page is void if its snapshot was closed meanwhile, as before a quarantine. */
  read(handle: number, work: StoreWorkOf<"range">): Promise<StoreOutcome> {
    return readRangePage(this.#context, work, this.#get(handle)).finally(() => this.#get(handle));
  }

  /** Rejects if the snapshot is closed, or must be, because the values that it keeps could fill the disk. */
  async check(handle: number): Promise<void> {
    const open = this.#get(handle);
    const usableBytes = Math.max(0, await measureUsableSpace(this.#context.engine));
    if (usableBytes < open.usableBytes / 2)
      throw new ClusterError("SNAPSHOT_UNAVAILABLE", "the free disk space has halved");
    if (Number.isFinite(usableBytes)) open.usableBytes = Math.max(open.usableBytes, usableBytes);
  }

  async close(handle: number): Promise<void> {
    const open = this.#snapshots.get(handle);
    this.#snapshots.delete(handle);
    await open?.snapshot.close();
  }

  async closeAll(): Promise<void> {
    await Promise.all([...this.#snapshots.keys()].map((handle) => this.close(handle)));
  }

  #get(handle: number): StoreSnapshot {
    const open = this.#snapshots.get(handle);
    if (open !== undefined) return open;
    throw new ClusterError("SNAPSHOT_UNAVAILABLE", "the store has closed the snapshot");
  }
}
