/** Fetches the storage reports of running nodes, for `stats` and `compact`. */
import type { EngineStats } from "../../native-free-engine/index.ts";
import type { Client } from "../../src/client/api.ts";
import type { Invocation } from "../cli/command.ts";
import { usageError } from "../cli/exit.ts";
import { type AdminReply, sendAdminRequest } from "./connection.ts";

/** Engine statistics as JSON, in which the error is a message. */
export type EngineStatsJson = Omit<EngineStats, "backgroundError"> & {
  readonly backgroundError?: string | undefined;
};

/** The core passes the engine's statistics on without knowing their type. */
interface StorageReply extends AdminReply<"storage"> {
  nodes: (AdminReply<"storage">["nodes"][number] & { readonly engine: EngineStatsJson })[];
}

export type MissingNode = StorageReply["missing"][number];

export const nodeFlag = ["--node <node>", "-e only: node ID or address (default: all)"] as const;

export function rejectNodeFlag({ options }: Invocation): void {
  if (options["node"] !== undefined)
    throw usageError("--node requires a cluster", "use -e HOST:PORT");
}

/** Both commands return reports. `compact` first starts a compaction on `node`. */
export function requestStorage(
  invocation: Invocation,
  client: Client,
  command: "storage" | "compact",
  node: unknown = invocation.options["node"],
): Promise<StorageReply> {
  return sendAdminRequest(invocation, client, command, { node }) as Promise<StorageReply>;
}

export function missingNodesText(missing: readonly MissingNode[]): string {
  return missing.map(({ node, message }) => `! node ${node}: ${message}\n`).join("");
}
