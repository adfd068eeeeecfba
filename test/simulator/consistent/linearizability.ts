/**
 * Checks that the history of one consistent key is linearizable. A depth-first search looks for an
 * order of the calls that respects real time and that `model.ts` accepts. A call with an unknown
 * outcome may take effect once, at any time after its start, or never.
 */
import { type Call, expire, initialState, type State, step } from "./model.ts";

/** A search that needs more states counts as a failure. */
const statesMax = 300_000;
/** A call can take no virtual time. It is still concurrent with those that start at the same instant. */
const durationMsMin = 0.001;

/** A node of the search. */
interface Position {
  /** All completed calls before this index are ordered, and so are those in `ahead`. */
  readonly first: number;
  readonly ahead: readonly number[];
  /** For each group of unknown calls, how many have taken effect. */
  readonly used: readonly number[];
  readonly state: State;
  /** The last call had an unknown outcome, so it is pointless to overwrite the key next. */
  readonly followsUnknown: boolean;
}

/**
 * Returns the violation, if any. Calls that failed with `applied: "no"` have no effect.
 * `clockSkewMs` is the largest difference between two clocks, and bounds the error of an expiry.
 */
export function checkLinearizable(history: readonly Call[], clockSkewMs = 0): string | undefined {
  const sorted = [...history].sort((a, b) => a.start - b.start);
  const completed = sorted.filter(({ outcome }) => outcome === "ok" || outcome === "refused");
  const groups = groupUnknownWrites(sorted);
  const visited = new Map<string, (readonly number[])[]>();
  const used = groups.map(() => 0);
  let deepest: Position = { first: 0, ahead: [], used, state: initialState, followsUnknown: false };
  const stack = [deepest];
  for (let count = 0, at = stack.pop(); at !== undefined; at = stack.pop()) {
    if (at.first === completed.length) return undefined;
    if (!visit(visited, at)) continue;
    if (depthOf(at) > depthOf(deepest)) deepest = at;
    if (++count > statesMax) return `the search gave up ${describe(completed, deepest)}`;
    stack.push(...successors(at, completed, groups, clockSkewMs).reverse());
  }
  return `not linearizable ${describe(completed, deepest)}`;
}

/** Returns the next positions, the most promising first. */
function successors(
  at: Position,
  completed: readonly Call[],
  groups: readonly (readonly Call[])[],
  skewMs: number,
): Position[] {
  const { indexes, until } = candidatesAt(at, completed);
  const [lowestVersion] = indexes.flatMap((i) => completed[i]!.version ?? []).sort();
  const next: Position[] = [];
  for (const index of indexes) {
    const call = completed[index]!;
    if (call.version !== undefined && call.version !== lowestVersion) continue;
    if (at.followsUnknown && call.kind === "set" && call.condition === undefined) continue;
    const state = step(at.state, call, skewMs);
    // A call that changes nothing can always go first. One that does not report whether the key
    // existed could have changed a later value instead.
    const mayWriteLater =
      call.outcome === "ok" && call.kind !== "get" && call.existed === undefined;
    if (state === at.state && !mayWriteLater) return [advance(at, index, state)];
    if (state !== undefined) next.push(advance(at, index, state));
  }
  const expired = expire(at.state, until);
  if (expired !== undefined) next.push({ ...at, state: expired });
  for (const [i, group] of groups.entries()) {
    const call = group[at.used[i]!];
    if (call === undefined || call.start >= until) continue;
    const isBlind = (call.kind === "set" || call.kind === "delete") && call.condition === undefined;
    const state = at.followsUnknown && isBlind ? undefined : step(at.state, call, skewMs);
    if (state === undefined || state === at.state) continue;
    next.push({ ...at, used: at.used.with(i, at.used[i]! + 1), state, followsUnknown: true });
  }
  return next;
}

/** The unordered calls that started before any unordered call ended, and that end time. */
function candidatesAt({ first, ahead }: Position, completed: readonly Call[]) {
  const indexes: number[] = [];
  let until = Number.POSITIVE_INFINITY;
  for (let i = first; i < completed.length && completed[i]!.start < until; i++) {
    if (ahead.includes(i)) continue;
    indexes.push(i);
    const { start, end } = completed[i]!;
    until = Math.min(until, Math.max(end, start + durationMsMin));
  }
  return { indexes, until };
}

function advance(at: Position, index: number, state: State): Position {
  const ahead = [...at.ahead, index].sort((a, b) => a - b);
  let { first } = at;
  for (; ahead[0] === first; first++) ahead.shift();
  return { first, ahead, used: at.used, state, followsUnknown: false };
}

/** Returns false if the search has been here before, with no more unknown calls used. */
function visit(visited: Map<string, (readonly number[])[]>, at: Position): boolean {
  const name = `${at.first} ${at.ahead} ${at.followsUnknown} ${Object.values(at.state)}`;
  const earlier = visited.get(name) ?? [];
  if (earlier.some((used) => used.every((count, i) => count <= at.used[i]!))) return false;
  visited.set(name, [...earlier, at.used]);
  return true;
}

/**
 * Groups the unknown writes that no client can tell apart. The search uses each group in order of
 * start time, which avoids trying every subset.
 */
function groupUnknownWrites(history: readonly Call[]): Call[][] {
  const seen = history.flatMap(({ result }) => result ?? []);
  const increments = history.filter(({ kind }) => kind === "increment").length;
  const groups = new Map<string, Call[]>();
  for (const call of history) {
    if (call.outcome !== "unknown" || call.kind === "get") continue;
    const { kind, value = 0, by, ttlMs, condition, version } = call;
    const isUnseen =
      call.isUnseen ??
      (kind !== "set" || seen.every((one) => one < value || one > value + increments));
    const name = JSON.stringify([kind, !isUnseen && (by ?? value), ttlMs, condition, version]);
    groups.set(name, [...(groups.get(name) ?? []), call]);
  }
  return [...groups.values()];
}

function depthOf({ first, ahead }: Position): number {
  return first + ahead.length;
}

function describe(completed: readonly Call[], at: Position): string {
  const { indexes } = candidatesAt(at, completed);
  const lines = indexes.map((i) => `\n  ${JSON.stringify(completed[i])}`);
  return `after ${depthOf(at)} calls, in state ${JSON.stringify(at.state)}, at:${lines.join("")}`;
}
