/** The sequential specification of one consistent key. All values are integers. */

/** One call, as its client observed it. Times are the simulator's true time. */
export interface Call {
  readonly kind: "get" | "check" | "set" | "delete" | "increment" | "patch" | "expire";
  /** The value of a set. */
  readonly value?: number | undefined;
  /** The amount of an increment. Default: 1. */
  readonly by?: number | undefined;
  /** A patch adds the power of four `by`, and subtracts each of these that the value contains. */
  readonly removes?: readonly number[] | undefined;
  /** True for an increment that returns no total, as in a transaction function. */
  readonly hasNoResult?: boolean | undefined;
  /** True if no result shows this write. Default: the checker infers it, for increments by 1. */
  readonly isUnseen?: boolean | undefined;
  /** For an increment, the initial TTL. 0 or undefined means no expiry. */
  readonly ttlMs?: number | undefined;
  /** True if an increment sets the expiry of an existing key too. */
  readonly setsExpiry?: boolean | undefined;
  readonly condition?: "absent" | "present" | { readonly version: string } | undefined;
  /** Sent as a Redis command or script. Its reply has no version. */
  readonly isRedis?: boolean | undefined;
  /** The calls of one transaction have the same number. */
  readonly transaction?: number | undefined;
  /**
   * The calls of one pipeline start together, and each precedes the later ones on its keys. It
   * precedes those on other keys whose index is in `successors`. Default: all later ones.
   */
  readonly pipeline?:
    | { readonly id: number; readonly index: number; readonly successors?: readonly number[] }
    | undefined;
  readonly start: number;
  readonly end: number;
  /** `refused` is a false condition, and `failed` any other error with `applied: "no"`. */
  readonly outcome: "ok" | "refused" | "failed" | "unknown";
  /** The value that a get or an increment returned. */
  readonly result?: number | undefined;
  /** Whether a delete or an expire found a value, if the reply says so. */
  readonly existed?: boolean | undefined;
  readonly version?: string | undefined;
}

export interface State {
  readonly value: number | undefined;
  /** Undefined if the key is absent, or if no client has seen the version yet. */
  readonly version: string | undefined;
  readonly highestVersion: string;
  /** The value expires at some time in this interval. */
  readonly expiresFrom: number;
  readonly expiresBy: number;
}

const never = Number.POSITIVE_INFINITY;
/** Expiry times are rounded to milliseconds, and a node reads its wall clock once per tick. */
const toleranceMs = 2;

export const initialState: State = {
  value: undefined,
  version: undefined,
  highestVersion: "",
  expiresFrom: never,
  expiresBy: never,
};

/**
 * Returns the state after `call`, which is the same object if nothing changed. Returns undefined
 * if the call cannot have its outcome in `state`.
 */
export function step(state: State, call: Call, skewMs: number): State | undefined {
  if (call.start > state.expiresBy) return undefined;
  if (holds(call.condition, state) === (call.outcome === "refused")) return undefined;
  if (call.outcome === "refused") return state;
  const exists = state.value !== undefined;
  if (call.existed !== undefined && call.existed !== exists) return undefined;
  switch (call.kind) {
    case "get":
      if (call.result !== state.value) return undefined;
      if (!exists || call.isRedis || call.version === state.version) return state;
      return state.version === undefined ? withVersion(state, call) : undefined;
    case "check":
      return state;
    case "set":
      return withVersion({ ...state, value: call.value, ...expiryOf(call, skewMs) }, call);
    case "delete":
      return exists ? withVersion(withoutValue(state), call) : state;
    case "expire":
      return exists ? withVersion({ ...state, ...expiryOf(call, skewMs) }, call) : state;
    case "increment": {
      const value = (state.value ?? 0) + (call.by ?? 1);
      if (call.outcome === "ok" && !call.hasNoResult && call.result !== value) return undefined;
      const expiry = !exists || call.setsExpiry ? expiryOf(call, skewMs) : {};
      return withVersion({ ...state, value, ...expiry }, call);
    }
    case "patch": {
      const old = state.value ?? 0;
      const removed = call.removes!.filter((amount) => Math.floor(old / amount) % 4 > 0);
      const value = removed.reduce((rest, amount) => rest - amount, old + call.by!);
      const expiry = call.setsExpiry ? expiryOf(call, skewMs) : {};
      return withVersion({ ...state, value, ...expiry }, call);
    }
  }
}

export function isReadOnly({ kind }: Call): boolean {
  return kind === "get" || kind === "check";
}

/** Returns the state after the value has expired, if it can expire by `time`. */
export function expire(state: State, time: number): State | undefined {
  return state.expiresFrom <= time ? withoutValue(state) : undefined;
}

function holds(condition: Call["condition"], { value, version }: State): boolean {
  if (typeof condition === "object") return condition.version === version;
  return condition === undefined || (condition === "absent") === (value === undefined);
}

function withoutValue({ highestVersion }: State): State {
  return { ...initialState, highestVersion };
}

/** A new version must sort after all earlier versions of the key. */
function withVersion(state: State, { version }: Call): State | undefined {
  if (version === undefined) return { ...state, version };
  if (version <= state.highestVersion) return undefined;
  const current = state.value === undefined ? undefined : version;
  return { ...state, version: current, highestVersion: version };
}

function expiryOf({ ttlMs = 0, start, end, outcome }: Call, skewMs: number) {
  if (ttlMs === 0) return { expiresFrom: never, expiresBy: never };
  const errorMs = skewMs + toleranceMs;
  const expiresBy = outcome === "ok" ? end + ttlMs + errorMs : never;
  return { expiresFrom: start + ttlMs - errorMs, expiresBy };
}
