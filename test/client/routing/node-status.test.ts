/** Tests which nodes the client passes over, from the nodes' reports. */
import { expect, test } from "vitest";
import {
  cutOffNodes,
  isPassedOver,
  type NodeStatus,
  type Reports,
  statusOf,
} from "../../../src/client/routing/node-status.ts";

type ReportsByNode = Record<number, number[]>;

function reportsOf(byNode: ReportsByNode): Reports {
  return { all: Object.values(byNode), of: (node) => byNode[node] };
}

test.each<[string, ReportsByNode, NodeStatus, boolean]>([
  ["the client has no report", {}, "up", false],
  ["no report lists it", { 1: [], 2: [], 3: [] }, "up", false],
  ["only an isolated node lists it", { 1: [3], 2: [3], 3: [1, 2] }, "up", false],
  [
    "exactly half of the reports list it",
    { 1: [3, 4], 2: [3, 4], 3: [1, 2], 4: [1, 2] },
    "up",
    false,
  ],
  ["it is isolated", { 1: [2, 3], 2: [1], 3: [1] }, "down", true],
  ["it is dead and sends no report", { 2: [1], 3: [1] }, "down", true],
  ["the only report lists it", { 2: [1] }, "down", true],
  ["it lists itself before the others do", { 1: [1], 2: [], 3: [] }, "unhealthy", true],
  ["every node lists it, itself too", { 1: [1], 2: [1], 3: [1] }, "unhealthy", true],
])("the status of node 1 if %s", (_, byNode, status, expected) => {
  expect(statusOf(1, reportsOf(byNode))).toBe(status);
  expect(isPassedOver(1, reportsOf(byNode))).toBe(expected);
});

test.each<[string, ReportsByNode, number[]]>([
  ["no partition", { 1: [], 2: [], 3: [], 4: [] }, []],
  ["an even split", { 1: [3, 4], 2: [3, 4], 3: [1, 2], 4: [1, 2] }, [3, 4]],
  [
    "an even split with an unhealthy owner",
    { 1: [2, 3, 4], 2: [2, 3, 4], 3: [1, 2], 4: [1, 2] },
    [3, 4],
  ],
])("the nodes that %s cuts off from a majority of the owners", (_, byNode, expected) => {
  const cutOff = cutOffNodes([1, 2, 3], reportsOf(byNode));
  expect([1, 2, 3, 4].filter((node) => cutOff.includes(node))).toEqual(expected);
});
