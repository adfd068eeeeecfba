/** Implements `open`: connects a client to a location, and prepares its consistent bucket. */
import { rethrowLoadFailure } from "../../native-free-engine/base/lazy-package.ts";
import { describeType } from "../../native-free-engine/base/text.ts";
import { viewCodec } from "../../native-free-engine/base/value-encoding.ts";
import type { Client, ConnectOptions } from "../client/api.ts";
import { checkCalls, openClient, ringOf } from "../client/client.ts";
import {
  checkBucket,
  checkedCodec,
  checkedFlag,
  checkedKeyEncoding,
  checkedOptionalTimeout,
  checkOptions,
  copyOptions,
  resolveConnectOptions,
} from "../client/convert/input.ts";
import type { OutageRetries } from "../client/dispatch/outage-retries.ts";
import { invalidArgument, invalidType } from "../errors.ts";
import { consistentBucketsOf } from "../model/ring/consistent-buckets.ts";
import { currentMemberIds, type RingState } from "../model/ring/ring-state.ts";
import type { Database, OpenOptions } from "./api.ts";
import { databaseOf } from "./database.ts";
import { SharedDirectory } from "./directory.ts";
import type { Location } from "./location.ts";
import { openInMemory } from "./memory.ts";
import { prepareBucket } from "./prepare-bucket.ts";
import { ReadOnlyDirectory } from "./read-only-directory.ts";

export async function open(location: Location, rawOptions: OpenOptions = {}): Promise<Database> {
  checkOptions("open", rawOptions);
  const { bucket = "main", node, readOnly, ...others } = copyOptions(rawOptions);
  const { valueEncoding = "json", keyEncoding = "utf8" } = others;
  checkBucket(bucket);
  const options = { ...others, valueEncoding, keyEncoding };
  // Check them before a directory is created.
  checkedCodec(valueEncoding, viewCodec);
  checkedKeyEncoding(keyEncoding, "utf8");
  resolveConnectOptions(options);
  const isReadOnly = checkedFlag("readOnly", readOnly);
  // A database in memory is new, so even a read-only one needs its bucket.
  const mayCreate = !isReadOnly || location.kind === "memory";
  const client = await connectTo(location, { ...options, bucket, readOnly: !mayCreate }, node);
  try {
    if (location.kind === "cluster" || !isOnSoleMember(ringOf(client), bucket))
      await prepareBucket(client, bucket, {}, mayCreate);
    if (isReadOnly && mayCreate) await makeReadOnly(client);
    return databaseOf(client, bucket, { isLocal: location.kind !== "cluster", isReadOnly });
  } catch (error) {
    await client.close().catch(() => undefined);
    throw error;
  }
}

/**
 * Whether the ring has one member, and has the consistent bucket. That member cannot have missed the
 * bucket's drop, so a client that has just received its ring needs no request to confirm the bucket.
 */
function isOnSoleMember(ring: RingState | undefined, bucket: string): boolean {
  if (ring === undefined || currentMemberIds(ring).length > 1) return false;
  const consistency = consistentBucketsOf(ring).get(bucket);
  return consistency !== undefined && !consistency.pending;
}

/** Closing the client also stops a node that it runs. A new local database gets the consistent `bucket`. */
export async function connectTo(
  location: Location,
  {
    readOnly = false,
    bucket,
    ...options
  }: ConnectOptions & Pick<OpenOptions, "readOnly" | "bucket">,
  node: OpenOptions["node"] = {},
  outageRetries?: OutageRetries,
): Promise<Client> {
  const client = await openClientAt(location, options, node, { readOnly, bucket }, outageRetries);
  if (readOnly) await makeReadOnly(client);
  return client;
}

async function makeReadOnly(client: Client): Promise<void> {
  checkCalls(client, (await import("./read-only.ts").catch(rethrowLoadFailure)).refuseWrites);
}

async function openClientAt(
  location: Location,
  options: ConnectOptions,
  node: NonNullable<OpenOptions["node"]>,
  { readOnly, bucket }: Pick<OpenOptions, "readOnly" | "bucket">,
  outageRetries: OutageRetries | undefined,
): Promise<Client> {
  if (location.kind === "cluster") return openClient(location.url, options, outageRetries);
  if (typeof node !== "object" || node === null || Array.isArray(node))
    throw invalidType(`node must be an object of node settings, got ${describeType(node)}`);
  if ("data" in node) throw invalidArgument("node has no setting data; the location sets it");
  const timeoutMs = checkedOptionalTimeout(options.timeoutMs);
  const transport =
    location.kind === "memory"
      ? await openInMemory(node, bucket)
      : await (readOnly
          ? ReadOnlyDirectory.open(location.path, node, timeoutMs)
          : SharedDirectory.open(location.path, node, timeoutMs, {
              keepsProtocol: location.keepsProtocol,
              firstBucket: bucket,
            }));
  const name = location.kind === "memory" ? ":memory:" : location.path;
  const { token: _, tls: __, dc: ___, ...local } = options;
  try {
    return await openClient(name, { ...local, routing: "any" }, outageRetries, transport);
  } catch (error) {
    await transport.local?.close().catch(() => undefined);
    throw error;
  }
}
