/**
 * Where the calls of a bucket handle run. bucket.ts checks the arguments, chooses the codecs and shapes the
 * results, and then calls one of two backends:
 *
 * - `ClientBackend` orders the calls in the client's queue, and sends requests through its dispatcher.
 * - `ExecutorBackend` runs them at once on the executor of a sole member in this thread.
 *
 * A name is the result of `toMapKey` for a key that has been checked, and that has the prefix of its view.
 */
import type { ValueCodec } from "../../../native-free-engine/base/value-encoding.ts";
import type { KeyOperation, OperationResult } from "../../model/updates/atomic.ts";
import type {
  BytesInput,
  ClearOptions,
  Found,
  GetOptions,
  PutOptions,
  ReadOptions,
} from "../api.ts";
import type { KeyScope } from "../key-scope.ts";
import type { BatchWrite } from "../keys/batch.ts";
import type { RowFormat, Rows } from "../listings/rows.ts";
import type { BucketScan } from "../listings/scan-pages.ts";
import type { CallLimits } from "../queue/call-queue.ts";
import type { FunctionBytes } from "../queue/queue-memory.ts";
import type { Access, Task } from "../queue/queued-call.ts";
import type { ReadList } from "../reads/read-many.ts";
import type { ConvertRead } from "../reads/read-task.ts";
import type { Combiner, UpdateOptions } from "../updates/update-batch.ts";

/** A call that holds its key in the call order until its task ends, as a `modify` does while its function runs. */
export interface KeyTask<T> {
  readonly name: string;
  readonly access: Access;
  /** The size of the values that the task holds. */
  readonly bytes: number;
  readonly options: ReadOptions & PutOptions;
  readonly task: Task<T>;
  readonly isInBatch?: boolean | undefined;
  /** Set if the task runs a caller's function. */
  readonly functionBytes?: FunctionBytes | undefined;
}

/** A method that returns a promise may also throw, if it refuses the call. */
export interface Backend {
  /** `wholeKey` has the prefix of the view, and is not checked yet. `key` is as the caller passed it. */
  read<T>(
    wholeKey: BytesInput,
    key: BytesInput,
    options: GetOptions,
    codec: ValueCodec,
    convert: ConvertRead<T>,
  ): Promise<T>;
  readMany(list: ReadList): Promise<Found<unknown>[]>;
  /** Applies a set, a delete, an increment or a patch. `kind` defines the change and its result. */
  update<Change, Result>(
    name: string,
    kind: Combiner<Change, Result>,
    change: Change,
    options: UpdateOptions,
    isInBatch?: boolean,
  ): Promise<Result>;
  /** Starts independent writes in their order. Each receives its own result. */
  writeMany(writes: readonly BatchWrite[], limits: CallLimits): void;
  runTask<T>(task: KeyTask<T>): Promise<T>;
  /** Runs a transaction. */
  runOperations(
    operations: readonly KeyOperation[],
    limits: CallLimits,
  ): Promise<readonly OperationResult[]>;
  /** Starts a listing, which shows the client's earlier writes. */
  list<T>(scan: BucketScan, format: RowFormat<T>): Rows<T> | Promise<Rows<T>>;
  count(scan: BucketScan): Promise<number>;
  /** `range` has the prefix of the view. Resolves with the number of deleted keys. */
  clear(scope: KeyScope, range: ClearOptions): Promise<number>;
}
