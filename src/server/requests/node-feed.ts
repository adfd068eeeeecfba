/** Creates the feed of a watch that a node runs for a listener. */

import type { KeySelection } from "../../../native-free-engine/base/change-log.ts";
import { checkedSelection } from "../../../native-free-engine/base/watch-selection.ts";
import { checkedKeyBytes } from "../../calls/arguments.ts";
import { ClusterFeed } from "../../calls/watch-feed.ts";
import { invalidArgument } from "../../errors.ts";
import type { Operations } from "./operations.ts";

export type { WatchedRead } from "../../calls/watch-feed.ts";

const selectionRules = {
  keyBytes: checkedKeyBytes,
  prefixBytes: (prefix: Uint8Array) => prefix,
  invalid: invalidArgument,
};

export function nodeFeed(
  operations: Operations,
  bucket: string,
  wanted: Parameters<typeof checkedSelection<Uint8Array>>[0],
  cursor: unknown,
): { feed: ClusterFeed; selection: KeySelection } {
  const selection = checkedSelection<Uint8Array>(wanted, selectionRules);
  return { feed: new ClusterFeed(operations.watchHost(), bucket, selection, cursor), selection };
}
