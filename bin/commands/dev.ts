/** dev: runs a local three-node cluster for development. The implementation is in bin/dev. */

import type { CommandSpec } from "../cli/command.ts";

export const devCommand: CommandSpec = {
  name: "dev",
  summary: "run a local three-node cluster for development",
  options: [
    ["--data <dir>", "keep the data in this directory (default: delete the data on exit)"],
    ["--port <port>", "first of three consecutive ports (default 7400); 0 picks free ports"],
    [
      "--redis-port <port>",
      "first of three Redis ports (default: 6380 with port 7400, else free ports)",
    ],
    ["--redis-split-multi", "run a Redis MSET or MULTI over several keys key by key"],
    ["--redis-errors <form>", "err (default), or standard, which phpredis needs"],
    ["--log-level <level>", "silent (default), error, warn, info or debug"],
  ],
  examples: ["kvctl dev", "kvctl dev --data dev-cluster --port 7500"],
  run: async (invocation) => (await import("../dev/run-dev.ts")).runDev(invocation),
};
