/**
 * Checks that the history of one consistent key, or of a group of keys, is linearizable. A depth-first
 * search looks for an order of the calls that respects real time and that `model.ts` accepts. A call
 * with an unknown outcome may take effect once, at any time after its start, or never.
 */
import { type Call, expire, initialState, isReadOnly, type State, step } from "./model.ts";

/** A search that needs more states counts as a failure. */
const statesMax = 300_000;
/** A call can take no virtual time. It is still concurrent with those that start at the same instant. */
const durationMsMin = 0.001;

/** A set of keys, with one bit for each. */
type KeyMask = number;

type Readers = Map<number, number[]>;

/** A single call, or the calls of one transaction. */
interface Action extends Pick<Call, "start" | "end" | "outcome"> {
  readonly parts: { readonly key: number; readonly call: Call }[];
  keys: KeyMask;
}

/** A node of the search. */
interface Position {
  /** All completed actions before this index are ordered, and so are those in `ahead`. */
  readonly first: number;
  readonly ahead: readonly number[];
  /** For each class of unknown actions, how many have taken effect. */
  readonly used: readonly number[];
  readonly states: readonly State[];
  /** Keys that were last changed by a call with an unknown outcome. The search does not overwrite them next. */
  readonly followsUnknown: KeyMask;
  /**
   * The keys of each unknown action and expiry that no later action has used. These have no deadline,
   * so the search orders them only directly before a completed action that depends on them.
   */
  readonly unused: readonly KeyMask[];
}

/**
 * Returns the violation, if any. Calls that failed with `applied: "no"` have no effect.
 * `clockSkewMs` is the largest difference between two clocks, and bounds the error of an expiry.
 */
export function checkLinearizable(history: readonly Call[], clockSkewMs = 0): string | undefined {
  return checkGroupLinearizable([history], clockSkewMs);
}

/**
 * Takes the history of each key. Calls with the same `transaction` take effect at one instant.
 * `hasUniqueValues` means that a key never returns to an earlier value, which shortens the search.
 */
export function checkGroupLinearizable(
  histories: readonly (readonly Call[])[],
  clockSkewMs = 0,
  hasUniqueValues = false,
): string | undefined {
  const sorted = actionsOf(histories).sort((a, b) => a.start - b.start);
  // Unknown transactions multiply the states, and one that nobody saw has seldom taken effect.
  const likely = sorted.filter(
    ({ outcome, parts }) =>
      outcome !== "unknown" || parts.length === 1 || !parts.every(({ call }) => call.isUnseen),
  );
  const check = (actions: readonly Action[]) =>
    search(actions, histories, clockSkewMs, hasUniqueValues);
  return likely.length < sorted.length && check(likely) === undefined ? undefined : check(sorted);
}

function search(
  sorted: readonly Action[],
  histories: readonly (readonly Call[])[],
  clockSkewMs: number,
  hasUniqueValues: boolean,
): string | undefined {
  const completed = sorted.filter(({ outcome }) => outcome === "ok" || outcome === "refused");
  const classes = classifyUnknownWrites(sorted, histories);
  const readers = histories.map((_, key) => readersOf(hasUniqueValues ? completed : [], key));
  const visited = new Map<string, (readonly number[])[]>();
  const [used, states] = [classes.map(() => 0), histories.map(() => initialState)];
  let deepest: Position = { first: 0, ahead: [], used, states, followsUnknown: 0, unused: [] };
  const stack = [deepest];
  for (let count = 0, at = stack.pop(); at !== undefined; at = stack.pop()) {
    if (at.first === completed.length) return undefined;
    if (!visit(visited, at)) continue;
    if (depthOf(at) > depthOf(deepest)) deepest = at;
    if (++count > statesMax) return `the search gave up ${describe(completed, deepest)}`;
    const next = successors(at, completed, classes, clockSkewMs);
    stack.push(...next.filter((one) => !losesValue(at, one, readers)).reverse());
  }
  return `not linearizable ${describe(completed, deepest)}`;
}

function actionsOf(histories: readonly (readonly Call[])[]): Action[] {
  const actions = new Map<number | Call, Action>();
  for (const [key, history] of histories.entries()) {
    for (const call of history) {
      const { start, end, outcome, transaction } = call;
      if (outcome === "unknown" && call.kind === "get") continue;
      const action = actions.get(transaction ?? call) ?? {
        start,
        end,
        outcome,
        parts: [],
        keys: 0,
      };
      action.parts.push({ key, call });
      action.keys |= 1 << key;
      actions.set(transaction ?? call, action);
    }
  }
  return [...actions.values()];
}

/** For each value of the key, the indexes of the actions that found it. */
function readersOf(completed: readonly Action[], key: number): Readers {
  const readers: Readers = new Map();
  for (const [index, { parts }] of completed.entries()) {
    const { kind, result, by = 1 } = parts.find((part) => part.key === key)?.call ?? {};
    if (result === undefined) continue;
    const value = kind === "increment" ? result - by : result;
    readers.set(value, [...(readers.get(value) ?? []), index]);
  }
  return readers;
}

/** True if the step to `to` replaces a value that an unordered action has found. */
function losesValue(from: Position, to: Position, readers: readonly Readers[]): boolean {
  const isUnordered = (index: number): boolean => index >= to.first && !to.ahead.includes(index);
  return from.states.some(
    ({ value }, key) =>
      value !== undefined &&
      value !== to.states[key]!.value &&
      readers[key]!.get(value)?.some(isUnordered),
  );
}

/** Returns the next positions, the most promising first. */
function successors(
  at: Position,
  completed: readonly Action[],
  classes: readonly (readonly Action[])[],
  skewMs: number,
): Position[] {
  const { indexes, until } = candidatesAt(at, completed);
  const candidates = indexes.map((index) => completed[index]!);
  const lowestVersions = at.states.map(
    (_, key) => candidates.flatMap((action) => firstVersionOf(action, key) ?? []).sort()[0],
  );
  const next: Position[] = [];
  /** Keys on which a candidate action cannot apply in this state. */
  let contradicted: KeyMask = 0;
  for (const [i, action] of candidates.entries()) {
    if (candidates.some((other) => precedesInPipeline(other, action))) continue;
    const isNext = (lowest: string | undefined, key: number): boolean =>
      (firstVersionOf(action, key) ?? lowest) === lowest;
    if (!lowestVersions.every(isNext) || overwritesUnknown(at, action, ["set"])) continue;
    const states = apply(at.states, action, skewMs);
    if (typeof states === "number") contradicted |= states;
    if (typeof states === "number" || at.unused.some((keys) => !(keys & action.keys))) continue;
    // A call that changes nothing can always go first. One that does not report whether the key
    // existed could have changed a later value instead.
    const mayWriteLater = action.parts.some(
      ({ call }) => call.outcome === "ok" && !isReadOnly(call) && call.existed === undefined,
    );
    if (states === at.states && !mayWriteLater) return [advance(at, indexes[i]!, states)];
    next.push(advance(at, indexes[i]!, states));
  }
  const started = classes.map((actions, i) => {
    const action = actions[at.used[i]!];
    return action !== undefined && action.start < until ? action : undefined;
  });
  const reaches = candidates.map(({ keys }) => linkedKeys(keys, started));
  const others: Position[] = [];
  const add = (keys: KeyMask, change: Partial<Position>): void => {
    const unused = [...at.unused.filter((one) => !(one & keys)), keys].sort();
    if (reaches.some((reach) => unused.every((one) => one & reach)))
      (keys & contradicted ? next : others).push({ ...at, ...change, unused });
  };
  for (const [key, state] of at.states.entries()) {
    const expired = expire(state, until);
    if (expired !== undefined) add(1 << key, { states: at.states.with(key, expired) });
  }
  for (const [i, action] of started.entries()) {
    if (action === undefined || overwritesUnknown(at, action, ["set", "delete"])) continue;
    const states = apply(at.states, action, skewMs);
    if (typeof states === "number" || states === at.states) continue;
    const { keys, parts } = action;
    const followsUnknown = (at.followsUnknown & ~keys) | (parts.length === 1 ? keys : 0);
    add(keys, { used: at.used.with(i, at.used[i]! + 1), states, followsUnknown });
  }
  return [...next, ...others];
}

/** Returns the new states, or the key on which the action cannot have its outcome. */
function apply(
  before: readonly State[],
  { parts }: Action,
  skewMs: number,
): readonly State[] | KeyMask {
  let states = before;
  for (const { key, call } of parts) {
    const state = step(states[key]!, call, skewMs);
    if (state === undefined) return 1 << key;
    if (state !== states[key]) states = states.with(key, state);
  }
  return states;
}

function precedesInPipeline(first: Action, second: Action): boolean {
  const [a, b] = [first.parts[0]!.call.pipeline, second.parts[0]!.call.pipeline];
  if (a === undefined || a.id !== b?.id || a.index >= b.index) return false;
  return (
    (a.successors?.includes(b.index) ?? true) ||
    second.parts.some(({ key }) => key === first.parts[0]!.key)
  );
}

function firstVersionOf({ parts }: Action, key: number): string | undefined {
  return parts.find((part) => part.key === key && part.call.version !== undefined)?.call.version;
}

function overwritesUnknown(at: Position, { parts }: Action, kinds: readonly string[]): boolean {
  return parts.some(
    ({ key, call }, i) =>
      at.followsUnknown & (1 << key) &&
      kinds.includes(call.kind) &&
      call.condition === undefined &&
      parts.findIndex((part) => part.key === key) === i,
  );
}

/** Adds the keys that can affect `keys` through unknown transactions. */
function linkedKeys(keys: KeyMask, unknown: readonly (Action | undefined)[]): KeyMask {
  const linked = unknown.reduce((all, one) => (one && one.keys & all ? all | one.keys : all), keys);
  return linked === keys ? keys : linkedKeys(linked, unknown);
}

/** The unordered actions that started before any unordered action ended, and that end time. */
function candidatesAt({ first, ahead }: Position, completed: readonly Action[]) {
  const indexes: number[] = [];
  let until = Number.POSITIVE_INFINITY;
  for (let i = first; i < completed.length && completed[i]!.start < until; i++) {
    if (ahead.includes(i)) continue;
    indexes.push(i);
    const { start, end } = completed[i]!;
    until = Math.min(until, Math.max(end, start + durationMsMin));
  }
  // A call usually takes effect shortly before its reply.
  return { indexes: indexes.sort((a, b) => completed[a]!.end - completed[b]!.end), until };
}

function advance(at: Position, index: number, states: readonly State[]): Position {
  const ahead = [...at.ahead, index].sort((a, b) => a - b);
  let { first } = at;
  for (; ahead[0] === first; first++) ahead.shift();
  return { first, ahead, used: at.used, states, followsUnknown: 0, unused: [] };
}

/** Returns false if the search has been here before, with no more unknown actions used. */
function visit(visited: Map<string, (readonly number[])[]>, at: Position): boolean {
  const states = at.states.map((state) => Object.values(state));
  const name = `${at.first} ${at.ahead} ${at.followsUnknown} ${at.unused} ${states}`;
  const earlier = visited.get(name) ?? [];
  if (earlier.some((used) => used.every((count, i) => count <= at.used[i]!))) return false;
  visited.set(name, [...earlier, at.used]);
  return true;
}

/**
 * Returns the classes of unknown writes that no client can tell apart. The search uses each class in
 * order of start time, which avoids trying every subset.
 */
function classifyUnknownWrites(
  actions: readonly Action[],
  histories: readonly (readonly Call[])[],
): Action[][] {
  const effectOf = ({ key, call }: Action["parts"][number]): unknown[] => {
    const history = histories[key]!;
    const { kind, value = 0, by, removes, ttlMs, setsExpiry, condition, version } = call;
    const increments = history.filter((one) => one.kind === "increment").length;
    const mayShowValue = ({ result = -1 }: Call) => result >= value && result <= value + increments;
    const isUnseen = call.isUnseen ?? (kind !== "set" || !history.some(mayShowValue));
    return [key, kind, !isUnseen && (by ?? value), removes, ttlMs, setsExpiry, condition, version];
  };
  const classes = new Map<string, Action[]>();
  for (const action of actions.filter(({ outcome }) => outcome === "unknown")) {
    const name = JSON.stringify(action.parts.map(effectOf));
    classes.set(name, [...(classes.get(name) ?? []), action]);
  }
  return [...classes.values()];
}

function depthOf({ first, ahead }: Position): number {
  return first + ahead.length;
}

function describe(completed: readonly Action[], at: Position): string {
  const { indexes } = candidatesAt(at, completed);
  const lines = indexes.map((i) => `\n  ${JSON.stringify(completed[i]!.parts)}`);
  return `after ${depthOf(at)} calls, in state ${JSON.stringify(at.states)}, at:${lines.join("")}`;
}
