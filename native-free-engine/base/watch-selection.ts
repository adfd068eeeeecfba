/** Validates which keys a watch selects, for the engine, the client and HTTP. */

import { type KeySelection, toLatin1 } from "./change-log.ts";
import { watchKeysMax } from "./limits.ts";
import { describeType } from "./text.ts";

interface SelectionOptions<Input> {
  readonly key?: Input | undefined;
  readonly keys?: readonly Input[] | undefined;
  readonly prefix?: Input | undefined;
  readonly changesOnly?: boolean | undefined;
}

interface SelectionRules<Input> {
  keyBytes(key: Input): Uint8Array;
  prefixBytes(prefix: Input): Uint8Array;
  invalid(message: string): Error;
}

export function checkedSelection<Input>(
  { key, keys, prefix, changesOnly = false }: SelectionOptions<Input>,
  { keyBytes, prefixBytes, invalid }: SelectionRules<Input>,
): KeySelection {
  if (typeof changesOnly !== "boolean")
    throw invalid(`changesOnly must be true or false, got ${describeType(changesOnly)}`);
  if ([key, keys, prefix].filter((one) => one !== undefined).length !== 1)
    throw invalid('a watch takes one of key, keys and prefix; for all keys, pass prefix: ""');
  if (prefix !== undefined) return { prefix: toLatin1(prefixBytes(prefix)) };
  const list = keys === undefined ? [key!] : keys;
  if (!Array.isArray(list)) throw invalid(`keys must be an array, got ${describeType(list)}`);
  if (list.length === 0 || list.length > watchKeysMax)
    throw invalid(`a watch takes 1 to ${watchKeysMax} keys, got ${list.length}; or pass a prefix`);
  return { keys: new Set(Array.from(list, (one) => toLatin1(keyBytes(one)))) };
}
