/** dev: runs a local cluster for development. The implementation is in bin/dev. */

import type { CommandSpec } from "../cli/command.ts";

export const devCommand: CommandSpec = {
  name: "dev",
  summary: "run a local cluster for development; stop its nodes or split its network",
  options: [
    ["--nodes <n>", "number of nodes, from 3 to 9 (default 3, or as many as --data has)"],
    ["--data <dir>", "keep the data in this directory (default: delete the data on exit)"],
    ["--port <port>", "first of the nodes' consecutive ports (default 7400); 0 picks free ports"],
    [
      "--redis-port <port>",
      "first of the Redis ports (default: 6380 with port 7400, else free ports)",
    ],
    ["--redis-split-multi", "run a Redis MSET or MULTI over several keys key by key"],
    ["--redis-errors <form>", "standard (default), or err to start all with ERR"],
    ["--log-level <level>", "silent (default), error, warn, info or debug"],
  ],
  examples: [
    "kvctl dev",
    "kvctl dev --data dev-cluster --port 7500",
    'echo "split 1,2,3 4,5" | kvctl dev --nodes 5',
  ],
  run: async (invocation) => (await import("../dev/run-dev.ts")).runDev(invocation),
};
