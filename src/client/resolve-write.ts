/** Sends the `resolve` requests of a consistent write, with the timeout and signal of its call. */

import type { SentWrite } from "../calls/write-once.ts";
import { failed } from "../core/base/failure.ts";
import type { UpdateCommand } from "../core/commands.ts";
import { isClusterError } from "../errors.ts";
import type { CallRequest } from "./call.ts";
import type { NodeReply } from "./connection.ts";

/** Never rejects. */
export function resolveWrite(
  calls: { run(request: CallRequest): Promise<NodeReply> },
  { position, bucket, lane, deadline, signal }: CallRequest,
  write: SentWrite,
): Promise<NodeReply | "cancelled" | "unknown"> {
  const scope = { position, bucket, lane, deadline, signal };
  const ask = async (command: UpdateCommand): Promise<NodeReply> => {
    try {
      return await calls.run({ command, signedContext: undefined, preferred: 0, ...scope });
    } catch (error) {
      const result = isClusterError(error)
        ? failed(error.code, error.message, { applied: error.applied })
        : failed("INTERNAL", String(error));
      return { result, signedContext: undefined };
    }
  };
  return write.resolve(ask, () => deadline.remainingMs());
}
