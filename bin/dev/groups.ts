/** Parses the node numbers in the commands of `kvctl dev`. */

import { usageError } from "../cli/exit.ts";
import type { Groups } from "./network.ts";

export function parseNode(text: string, nodeCount: number): number {
  const number = /^\d+$/.test(text) ? Number(text) : 0;
  if (number >= 1 && number <= nodeCount) return number;
  const remedy = number > nodeCount ? "; for more nodes, start a cluster with --nodes" : "";
  throw usageError(`a node must be from 1 to ${nodeCount}, got ${JSON.stringify(text)}${remedy}`);
}

/** Parses "1,2,3 4,5". The nodes that `text` omits form one more group. */
export function parseGroups(text: string, nodeCount: number): Groups {
  const words = text.replace(/\s*,\s*/g, ",").match(/\S+/g) ?? [];
  const groups = words.map((word) => word.split(",").map((node) => parseNode(node, nodeCount)));
  const listed = groups.flat();
  const repeated = listed.find((node, i) => listed.indexOf(node) !== i);
  if (repeated !== undefined)
    throw usageError(`node ${repeated} is listed twice; put each node in one group`);
  const omitted = nodesUpTo(nodeCount).filter((node) => !listed.includes(node));
  if (omitted.length > 0) groups.push(omitted);
  if (groups.length > 1) return groups;
  throw usageError(`a split needs two or more groups, as in "${splitExample(nodeCount)}"`);
}

/** Returns the command that separates a majority from the other nodes. */
export function splitExample(nodeCount: number): string {
  const nodes = nodesUpTo(nodeCount);
  const size = Math.floor(nodeCount / 2) + 1;
  return `split ${nodes.slice(0, size)} ${nodes.slice(size)}`;
}

function nodesUpTo(length: number): number[] {
  return Array.from({ length }, (_, i) => i + 1);
}
