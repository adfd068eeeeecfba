/** Builds the public results of the calls that an executor in this thread has run. */
import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import type { ValueCodec } from "../../../native-free-engine/base/value-encoding.ts";
import type { Context } from "../../calls/context.ts";
import { isPnCounter } from "../../model/updates/counter.ts";
import { formatKeyVersion } from "../../model/versions/ballots.ts";
import type { Dot, Sibling } from "../../model/versions/versions.ts";
import type { BytesInput, Found, Stored } from "../api.ts";
import { decodeFound, FoundValues } from "./results.ts";

const noExpiry: readonly number[] = [0];
const noValueExpiries: readonly number[] = [];

/** Returns the stored bytes of a key. Copies them, because `stored` is valid only until the next read. */
export function foundBytesOf(stored: Sibling | undefined, context: Context): Found {
  if (stored === undefined) return absentFound(context);
  return foundOf(stored, copyForCaller(stored.value), context);
}

/** Returns what `decodeFound` makes of `foundBytesOf`, without the intermediate result and its copy. */
export function decodedFoundOf(
  stored: Sibling | undefined,
  context: Context,
  codec: ValueCodec,
  key: BytesInput,
): Found<unknown> {
  if (stored === undefined) return absentFound(context);
  const bytes = stored.value;
  if (isPnCounter(bytes)) return decodeFound(foundBytesOf(stored, context), codec, key);
  return foundOf(stored, codec.decode(codec.isText ? bytes : copyForCaller(bytes), key), context);
}

/** `version` is undefined if the write has changed nothing. */
export function storedOf(version: Dot | undefined, context: Context): Stored {
  if (version === undefined) return { context, acks: 1 };
  return { context, acks: 1, version: formatKeyVersion(version) };
}

function foundOf<V>(
  { dot, time, expiresAt, logId }: Sibling,
  value: V,
  context: Context,
): Found<V> {
  const fields = {
    written: [{ time, actor: dot.actor }],
    expiries: expiresAt === 0 ? noExpiry : [expiresAt],
    version: formatKeyVersion(dot),
    logId,
  };
  return new FoundValues(fields, [value], context, undefined, undefined);
}

function absentFound(context: Context): Found<never> {
  const fields = { written: [], expiries: noValueExpiries, version: undefined, logId: undefined };
  return new FoundValues(fields, [], context, undefined, undefined);
}
