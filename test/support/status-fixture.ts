/** The status of a healthy cluster of three nodes, for tests to change. */
import type { NodeStatus, Status } from "../../src/index.ts";

export const node = (id: number, diskFull = false): NodeStatus => ({
  id,
  address: `h:${id}`,
  dc: "dc1",
  rack: "rack1",
  weight: 1,
  state: "member",
  live: true,
  diskFull,
  hasForgottenVotes: false,
  partitions: 8,
  hints: 0,
});

export const healthy: Status = {
  clusterId: "0123456789",
  epoch: 3,
  n: 3,
  r: 2,
  w: 2,
  nodes: [1, 2, 3].map((id) => node(id)),
  hintsPending: 0,
  transfers: 0,
  timeLeftMs: 0,
  staged: 0,
  membershipLock: null,
  underReplicated: 0,
  rebuilding: 0,
  rootsAgree: true,
  differing: [],
  hintsUnmerged: 0,
  singleRackPartitions: 0,
  addressChangePending: false,
  missingLinks: [],
  healthIssues: [],
  damagedTables: [],
};
