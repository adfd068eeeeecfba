/** Reads a list of keys at one instant, from a sole member. `getMany`, HTTP batches and `MGET` use it. */

import { pageKeysMax } from "../model/base/limits.ts";
import type { CommandOf, PageEntry } from "../protocol/commands.ts";
import type { CallBackend } from "./backend.ts";
import { readPage } from "./pages.ts";
import { ViewLease } from "./view-lease.ts";

/**
 * Yields an entry for each key, in order and in pages. An absent key has no sibling. Yields nothing if the node
 * has no views, because it has other members or runs 0.7.0. Throws SNAPSHOT_UNAVAILABLE if the view is lost.
 */
export async function* lookUpKeys(
  backend: CallBackend,
  bucket: string,
  keys: readonly Uint8Array[],
  { wantsContexts, r }: Pick<CommandOf<"range">, "wantsContexts" | "r">,
): AsyncGenerator<readonly PageEntry[]> {
  using lease = new ViewLease(backend, "required");
  for (let at = 0; at < keys.length;) {
    const pageKeys = keys.slice(at, at + pageKeysMax);
    const command: CommandOf<"range"> = {
      kind: "range",
      bucket,
      // A node that ignores `keys` lists this empty range.
      range: { gte: pageKeys[0]!, lt: pageKeys[0]! },
      keys: pageKeys,
      view: lease.requestFor(at + pageKeys.length === keys.length),
      reverse: false,
      keysOnly: false,
      wantsContexts,
      r,
      limit: pageKeys.length,
      deadlineMs: backend.remainingMs(),
    };
    const page = await readPage(backend, command);
    lease.onPage(command, page);
    if (page.entries.length === 0) return;
    at += page.entries.length;
    yield page.entries;
  }
}
