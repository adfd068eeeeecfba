/** The console's HTTP API client. It also stores the bearer token. */
import type {
  NodeStatus as FullNodeStatus,
  Status as FullStatus,
} from "../../core/admin/status.ts";
import type { RingState } from "../../core/ring/ring-state.ts";
import { type Bytes, formatKey, parseKey, percentEncode } from "./bytes.ts";

const tokenStorageKey = "everwrite.token";
const requestTimeoutMs = 30_000;

/** Dispatched on `window` when a request gets a 401. */
export const unauthorizedEvent = "everwrite-unauthorized";

export type NodeStatus = Omit<FullNodeStatus, "partitions" | "hints">;

/** The fields of the cluster status that `GET /v1/status` returns. */
export interface Status extends Omit<FullStatus, "nodes" | "timeLeftMs" | "staged" | "differing"> {
  readonly nodes: readonly NodeStatus[];
}

interface Problem {
  readonly code: string;
  readonly detail: string;
  readonly applied: "no" | "maybe" | "yes";
}

export class ApiError extends Error {
  readonly code: string;
  readonly applied: Problem["applied"];

  constructor({ code, detail, applied }: Problem) {
    super(detail);
    this.code = code;
    this.applied = applied;
  }
}

export interface KeyName {
  readonly bucket: string;
  /** The key in the notation of `formatKey`. */
  readonly key: string;
}

export interface Entry {
  /** Empty if the key is absent. Several values are siblings. */
  readonly values: readonly Bytes[];
  readonly context: string;
  /** The expiry time by the browser's clock, or Infinity. Undefined if the node reported none. */
  readonly expiresAt: number | undefined;
  readonly isDegraded: boolean;
}

export interface KeyPage {
  readonly keys: readonly string[];
  readonly next: string | null;
}

export function storedToken(): string | null {
  return sessionStorage.getItem(tokenStorageKey);
}

/** Stores the token if the node accepts it. */
export async function signIn(token: string): Promise<void> {
  if (!/^[ -~]+$/.test(token)) throw new Error("A token must be ASCII text. Copy it again.");
  await request("v1/buckets", {}, token);
  sessionStorage.setItem(tokenStorageKey, token);
}

export function signOut(): void {
  sessionStorage.removeItem(tokenStorageKey);
  // Reload to discard everything that was read with the token.
  location.reload();
}

export async function fetchStatus(): Promise<Status> {
  return (await request("v1/status")).json();
}

export async function fetchRing(): Promise<RingState> {
  return (await request("v1/ring")).json();
}

export async function fetchBucketNames(): Promise<string[]> {
  const { buckets }: Pick<RingState, "buckets"> = await (await request("v1/buckets")).json();
  return buckets.map(({ name }) => name);
}

export async function fetchMetrics(): Promise<string> {
  return (await request("metrics")).text();
}

export async function listKeys(bucket: string, prefix: string, cursor: string): Promise<KeyPage> {
  const query = queryString({
    bucket: encodeURIComponent(bucket),
    prefix: percentEncode(parseKey(prefix)),
    cursor: encodeURIComponent(cursor),
  });
  const { keys, next }: KeyPage = await (await request(`v1/kv${query}`)).json();
  return { keys: keys.map((key) => formatKey(parseKey(key))), next };
}

export async function readKey(name: KeyName): Promise<Entry> {
  const response = await requestKey(name);
  const { headers } = response;
  const ttlMs = headers.get("Everwrite-Ttl-Ms");
  return {
    context: headers.get("Everwrite-Context") ?? "0",
    expiresAt: ttlMs === null ? undefined : Date.now() + Number(ttlMs),
    isDegraded: headers.has("Everwrite-Degraded"),
    values: await readValues(response),
  };
}

async function readValues(response: Response): Promise<Bytes[]> {
  if (response.status === 404) return [];
  if (response.status === 200) return [new Uint8Array(await response.arrayBuffer())];
  const { values }: { values: string[] } = await response.json();
  return values.map((value) => Uint8Array.from(atob(value), (byte) => byte.charCodeAt(0)));
}

/** Returns the TTL with which a write keeps the entry's expiry time. */
export function remainingTtlMs({ expiresAt }: Entry): number {
  if (expiresAt === undefined) {
    throw new Error("The node did not report this key's expiry. Choose one in the editor.");
  }
  const ttlMs = expiresAt - Date.now();
  if (ttlMs <= 0) throw new Error("The key has expired. Choose a new expiry to write it again.");
  return ttlMs;
}

/** Supersedes the values that `context` covers. An undefined TTL uses the bucket's default. */
export async function writeKey(
  name: KeyName,
  value: Bytes,
  context: string,
  ttlMs: number | undefined,
): Promise<void> {
  const headers = { "Everwrite-Context": context };
  await requestKey(name, { method: "PUT", headers, body: value }, ttlMs);
}

export async function deleteKey(name: KeyName, context: string): Promise<void> {
  await requestKey(name, { method: "DELETE", headers: { "Everwrite-Context": context } });
}

function requestKey(name: KeyName, init: RequestInit = {}, ttlMs?: number): Promise<Response> {
  const key = percentEncode(parseKey(name.key));
  const query = queryString({ bucket: encodeURIComponent(name.bucket), ttlMs: `${ttlMs ?? ""}` });
  // In the path, browsers and proxies would change keys such as ".." and "a//b", even if encoded.
  return request(`v1/kv/${query}`, { ...init, headers: { ...init.headers, "Everwrite-Key": key } });
}

/** Joins parameters that are already encoded, and omits the empty ones. */
function queryString(parameters: Readonly<Record<string, string>>): string {
  const present = Object.entries(parameters).filter(([, value]) => value !== "");
  return present.map(([name, value], i) => `${i === 0 ? "?" : "&"}${name}=${value}`).join("");
}

async function request(path: string, init: RequestInit = {}, token = storedToken()) {
  const headers = new Headers(init.headers);
  if (token !== null) headers.set("Authorization", `Bearer ${token}`);
  const signal = AbortSignal.timeout(requestTimeoutMs);
  const unreachable = (detail: string) =>
    new ApiError({ code: "UNREACHABLE", detail, applied: init.method ? "maybe" : "no" });
  // The URL is relative so that a reverse proxy can serve the node under a path prefix.
  const response = await fetch(`../${path}`, { ...init, headers, signal, cache: "no-store" }).catch(
    () => {
      throw unreachable(`No response from ${location.host}. Check that the node is running.`);
    },
  );
  // Siblings (300) and an absent key (404) are successful reads, and both carry a context.
  if (response.ok || response.headers.has("Everwrite-Context")) return response;
  if (response.status === 401 && token === storedToken()) {
    window.dispatchEvent(new Event(unauthorizedEvent));
  }
  if (response.headers.get("Content-Type")?.startsWith("application/problem+json")) {
    throw new ApiError(await response.json());
  }
  throw unreachable(`Unexpected HTTP status ${response.status} from ${location.host}.`);
}
