/**
 * Divides a data centre's nodes into disjoint groups of n, each of which is one owner set. Fewer than n
 * nodes remain. They own their partitions together, and the other replicas of those stay on the full
 * groups. Each join replaces one more of these replicas, until the last group is full too.
 *
 * With equal weights, such a join copies less than 1.5 times the new node's share, apart from rounding.
 * The excess comes from the partitions that the last group returns as its share falls.
 */
import { groupBy } from "../base/group-by.ts";
import { type PlacementProblem, type Rows, shuffledPartitions } from "./min-cost-placement.ts";

type Group = readonly number[];

/**
 * Returns each partition's preferred owners, which need not be balanced. The groups continue those of
 * `targets`, the owners after the unfinished moves.
 */
export function assignToGroups(problem: PlacementProblem, targets: Rows): Rows {
  const { partitions, replicas, present } = problem;
  const groups = findGroups(problem, targets);
  const rest = groups.at(-1)!.length < replicas ? groups.pop()! : [];
  const rows = present.map((row): Group => [...new Set([...rest, ...row])]);
  const groupOf = problem.fairShares.map(() => groups.length);
  for (const [index, group] of groups.entries()) for (const node of group) groupOf[node] = index;
  const shareOf = (nodes: Group): number =>
    nodes.reduce((sum, node) => sum + problem.fairShares[node]!, 0);
  const restCount = rest.length === 0 ? 0 : Math.floor(shareOf(rest) / rest.length);
  // In the order of an earlier plan, one owner set would come first, and one node would get every copy.
  let open = shuffledPartitions(partitions, groupOf.length);
  for (const [index, group] of groups.entries()) {
    // A partition is cheapest for the group that holds it, and a later group may hold it too.
    const affinityOf = (row: Group): number =>
      row.reduce(
        (sum, node) => sum + (groupOf[node] === index ? replicas : -Number(groupOf[node]! > index)),
        0,
      );
    // The unfinished moves only break ties.
    const byAffinity = groupBy(open, (p) => [
      affinityOf(present[p]!) + affinityOf(targets[p]!) / (replicas + 1) ** 2,
    ]);
    open = [...byAffinity].sort(([a], [b]) => b - a).flatMap(([, list]) => list);
    const fraction = shareOf(group) / shareOf(groups.slice(index).flat());
    for (const p of open.splice(0, Math.round(fraction * (open.length - restCount))))
      rows[p] = group;
  }
  return rows;
}

/** Keeps disjoint owner sets, by most racks and then by size. Groups the other nodes in order of ID. */
function findGroups({ replicas, racks }: PlacementProblem, targets: Rows): Group[] {
  const rackCountOf = (row: Group): number => new Set(row.map((node) => racks[node])).size;
  const sets = groupByOwnerSet(targets).sort(
    (a, b) => rackCountOf(b[0]!) - rackCountOf(a[0]!) || b.length - a.length,
  );
  const free = new Set(racks.keys());
  const groups: Group[] = [];
  for (const [row = []] of sets) {
    if (row.length !== replicas || !row.every((node) => free.has(node))) continue;
    groups.push(row);
    for (const node of row) free.delete(node);
  }
  for (const nodes = [...free]; nodes.length > 0; ) groups.push(nodes.splice(0, replicas));
  return groups;
}

export function groupByOwnerSet(rows: Rows): Rows[] {
  return [...groupBy(rows, (row) => [row.toSorted().join()]).values()];
}
