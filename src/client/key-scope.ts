/** What transactions and log readers need of a bucket handle, or of a view of it. */

import type { ValueCodec } from "../../native-free-engine/base/value-encoding.ts";
import type { KeyOperation, OperationResult } from "../model/updates/atomic.ts";
import type { BytesInput, Found } from "./api.ts";
import type { KeyPrefix } from "./convert/key-prefix.ts";
import type { CallLimits } from "./queue/call-queue.ts";
import type { UpdateDeps } from "./updates/update.ts";

export interface KeyScope {
  readonly deps: UpdateDeps;
  readonly bucket: string;
  readonly prefix: KeyPrefix;
  readonly codec: ValueCodec;
  /** Reads the stored bytes. `key` already has the prefix. */
  read(key: BytesInput, limits: CallLimits): Promise<Found>;
  /** Runs a transaction. Throws if the call is refused. */
  runOperations(
    operations: readonly KeyOperation[],
    limits: CallLimits,
  ): Promise<readonly OperationResult[]>;
  /** Whether the read was of a consistent key. The client's ring may predate the bucket. */
  isConsistent(found: Found): boolean;
}

/** The property of every handle and view that holds its scope, for `tx.with`. */
export const scopeKey: unique symbol = Symbol("scope");
