/**
 * The MAC keys that sign causal contexts. The first key is created with the cluster and given to
 * each joining node. An administrator can rotate it; the two newest keys are accepted.
 *
 * Peers exchange keys when they connect and when their keys change, so a node that was down catches
 * up. A key is durable before it is used or sent. Clients never receive keys.
 */
import type { Key } from "../../core/base/key.ts";
import {
  type MacKey,
  type Opened,
  openContext,
  type Seen,
  sealContext,
} from "../../core/protocol/context-token.ts";

export interface ContextKeysParts {
  readonly clusterId: string;
  readonly keys: MacKeys;
  newKey(number: number): MacKey;
  save(keys: MacKeys): Promise<void>;
  tell(keys: MacKeys): void;
  failed(error: unknown): void;
}

const keptMax = 2;
/** A new key verifies immediately, but signs only after this delay, so peers can learn it. */
const settleMs = 5_000;

export class ContextKeys implements Contexts {
  readonly #parts: ContextKeysParts;
  #keys: MacKeys;
  #contexts: Contexts;
  /** Serializes updates, because each builds on the previously saved keys. */
  #saving: Promise<unknown> = Promise.resolve();
  #timer: NodeJS.Timeout | undefined;

  constructor(parts: ContextKeysParts) {
    this.#parts = parts;
    this.#keys = parts.keys;
    this.#contexts = contextsOf(parts.clusterId, parts.keys);
  }

  get keys(): MacKeys {
    return this.#keys;
  }

  readonly seal: Contexts["seal"] = (seen, key) => this.#contexts.seal(seen, key);
  readonly open: Contexts["open"] = (token, key) => this.#contexts.open(token, key);

  /** Returns the new key's number. Rejects and changes nothing if the key cannot be saved. */
  rotate(): Promise<number> {
    return this.#change(() => {
      const [newest] = this.#keys;
      return [this.#parts.newKey(newest.number + 1)];
    }).then(() => this.#keys[0].number);
  }

  /** Merges keys received from a peer. */
  learn(keys: readonly MacKey[]): void {
    this.#change(() => keys).catch((error: unknown) => this.#parts.failed(error));
  }

  close(): void {
    clearTimeout(this.#timer);
  }

  #change(more: () => readonly MacKey[]): Promise<void> {
    const changed = this.#saving.then(async () => {
      const keys = merged(this.#keys, more());
      if (isSame(keys, this.#keys)) return;
      await this.#parts.save(keys);
      this.#adopt(keys);
    });
    this.#saving = changed.catch(() => undefined);
    return changed;
  }

  #adopt(keys: MacKeys): void {
    const { clusterId, tell } = this.#parts;
    const sealing = this.#keys[0];
    this.#keys = keys;
    // Keep signing with the previous key during the delay, if that key is still accepted.
    const before = keys.filter(({ number }) => number === sealing.number);
    const others = keys.filter(({ number }) => number !== sealing.number);
    const [first, ...rest] = [...before, ...others];
    if (first !== undefined) this.#contexts = contextsOf(clusterId, [first, ...rest]);
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      this.#contexts = contextsOf(clusterId, this.#keys);
    }, settleMs).unref();
    tell(keys);
  }
}

/** Concurrent rotations can produce two keys with one number. Every node keeps the larger key. */
function merged(known: MacKeys, told: readonly MacKey[]): MacKeys {
  const byNumber = new Map<number, MacKey>(known.map((key) => [key.number, key]));
  for (const key of told) {
    const other = byNumber.get(key.number);
    if (other === undefined || Buffer.compare(other.bytes, key.bytes) < 0) {
      byNumber.set(key.number, key);
    }
  }
  const [newest = known[0], ...older] = [...byNumber.values()].sort((a, b) => b.number - a.number);
  return [newest, ...older.slice(0, keptMax - 1)];
}

function isSame(a: MacKeys, b: MacKeys): boolean {
  return (
    a.length === b.length &&
    a.every(({ number, bytes }, i) => {
      const other = b[i];
      return other?.number === number && Buffer.compare(other.bytes, bytes) === 0;
    })
  );
}

/** Ordered newest first. */
export type MacKeys = readonly [MacKey, ...MacKey[]];

export interface Contexts {
  seal(seen: Seen, key: Key): Uint8Array;
  open(token: Uint8Array, key: Key): Opened;
}

export function contextsOf(clusterId: string, keys: MacKeys): Contexts {
  return {
    seal: (seen, key) => sealContext(seen, { clusterId, key }, keys),
    open: (token, key) => openContext(token, { clusterId, key }, keys),
  };
}
