/** Implements `Database`: passes each call to a bucket, and lets `close` wait for the pending ones. */
import type { Client, WriteResult } from "../client/api.ts";
import { waitForCalls } from "../client/client.ts";
import { checkOptions } from "../client/convert/input.ts";
import { ClusterError } from "../errors.ts";
import type { Database } from "./api.ts";

type Call = Exclude<keyof Database, "client" | "close" | Listing | symbol>;
type Listing = "scan" | "keys" | "watch";
type Method = (...args: unknown[]) => Promise<unknown>;

/** A local database accepts these options, but has no replicas, so its errors do not suggest them. */
const replicationOptions = ["r", "w", "strict", "onDegraded"];

export function databaseOf(client: Client, name: string, isLocal: boolean): Database {
  const bucket = client.bucket(name, { consistent: true });
  let closing: Promise<void> | undefined;
  const bound = (call: Call | Listing): ((...args: unknown[]) => unknown) => {
    const method = (bucket[call] as Method).bind(bucket);
    return isLocal ? withLocalOptions(call, method) : method;
  };
  const forward = (call: Call, finish?: (results: WriteResult[]) => WriteResult[]): Method => {
    const method = bound(call) as Method;
    return (...args) => {
      if (closing !== undefined)
        return Promise.reject(new ClusterError("CLOSED", "the database was closed"));
      const result = method(...args);
      return finish ? (result as Promise<WriteResult[]>).then(finish) : result;
    };
  };
  const close = (): Promise<void> => {
    closing ??= waitForCalls(client).then(() => client.close());
    return closing;
  };
  const calls: Record<Call, Method> = {
    get: forward("get"),
    getMany: forward("getMany"),
    getNumber: forward("getNumber"),
    has: forward("has"),
    ttl: forward("ttl"),
    set: forward("set"),
    setMany: forward("setMany", requireAllWritten),
    delete: forward("delete"),
    deleteMany: forward("deleteMany", requireAllWritten),
    count: forward("count"),
    clear: forward("clear"),
    expire: forward("expire"),
    modify: forward("modify"),
    increment: forward("increment"),
    patch: forward("patch"),
    atomic: forward("atomic"),
  };
  const database = {
    ...calls,
    scan: bound("scan"),
    keys: bound("keys"),
    watch: bound("watch"),
    client,
    close,
    [Symbol.asyncDispose]: close,
  };
  // The client's encodings determine the types at run time. The overloads of `open` declare them.
  return database as unknown as Database;
}

function optionsIndexOf(call: string): number {
  if (["set", "expire", "modify", "increment", "patch"].includes(call)) return 2;
  return ["count", "clear", "scan", "keys", "watch"].includes(call) ? 0 : 1;
}

function withLocalOptions(
  call: Call | Listing,
  method: (...args: unknown[]) => unknown,
): typeof method {
  const optionsIndex = optionsIndexOf(call);
  return (...args) => {
    const options = args[optionsIndex];
    try {
      if (options !== undefined) checkOptions(call, options, replicationOptions);
    } catch (error) {
      // These three return an iterator, and the other calls a promise.
      if (call === "scan" || call === "keys" || call === "watch") throw error;
      return Promise.reject(error);
    }
    return method(...args);
  };
}

function requireAllWritten(results: WriteResult[]): WriteResult[] {
  const failures = results.flatMap((result) => (result.ok ? [] : [result.error]));
  const [cause] = failures;
  if (cause === undefined) return results;
  const isUnchanged =
    failures.length === results.length && failures.every(({ applied }) => applied === "no");
  const problem = `${failures.length} of ${results.length} keys failed, the first with: ${cause.message}`;
  const message = `${problem}; error.results has each key's outcome`;
  throw new ClusterError(cause.code, message, {
    cause,
    applied: isUnchanged ? "no" : "maybe",
    results,
  });
}
