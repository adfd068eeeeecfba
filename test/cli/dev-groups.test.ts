import { expect, test } from "vitest";
import { parseGroups, splitExample } from "../../bin/dev/groups.ts";

test.each([
  ["1,2,3 4,5", "1,2,3 4,5"],
  ["1, 2 ,3\t4,  5", "1,2,3 4,5"],
  ["5 1,2 3,4", "5 1,2 3,4"],
  ["3", "3 1,2,4,5"],
  ["1 2", "1 2 3,4,5"],
])("split %j gives the groups %s", (text, groups) => {
  expect(parseGroups(text, 5).join(" ")).toBe(groups);
});

test.each([
  ["", 'two or more groups, as in "split 1,2,3 4,5"'],
  ["1,2,3,4,5", "two or more groups"],
  ["1,2 2,3", "node 2 is listed twice"],
  ["1,1", "node 1 is listed twice"],
  ["1,2 6", 'from 1 to 5, got "6"; for more nodes, start a cluster with --nodes'],
  ["0", 'from 1 to 5, got "0"'],
  ["1-3 4-5", 'got "1-3"'],
  ["1,,2", 'got ""'],
])("split %j is refused", (text, message) => {
  expect(() => parseGroups(text, 5)).toThrow(message);
});

test("the example separates a majority", () => {
  expect([3, 4].map(splitExample)).toEqual(["split 1,2 3", "split 1,2,3 4"]);
});
