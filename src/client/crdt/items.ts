/** The items of the set CRDTs. */
import { describeType } from "../../../native-free-engine/base/text.ts";
import { ClusterError } from "../../errors.ts";

/** Throws VALUE_ENCODING for an item that is not a string, because `decode` would not return it. */
export function sortedStrings(items: Iterable<unknown>): string[] {
  return Array.from(items, (item) => {
    if (typeof item === "string") return item;
    const problem = `an item or tag of a set must be a string, got ${describeType(item)}`;
    throw new ClusterError("VALUE_ENCODING", `${problem}; convert it to a string`);
  }).sort();
}
