/**
 * An in-memory store for coordinator and replica tests. It uses the real version rules; the test
 * controls failures and when writes become durable.
 */

import type { NodeId } from "../../../src/core/base/ids.ts";
import { type Key, toMapKey } from "../../../src/core/base/key.ts";
import type { StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import { compareKeys } from "../../../src/core/requests/scan.ts";
import {
  applyWrite,
  type Entry,
  merge,
  noVersions,
  type Versions,
} from "../../../src/core/versions/versions.ts";

type Done = (outcome: StoreOutcome) => void;

export class QuorumStore {
  readonly #actor: string;
  #counter = 0;
  readonly entries = new Map<string, Entry>();
  readonly hints = new Map<NodeId, Map<string, Entry>>();
  /** While true, writes apply but do not become durable until `resume` is called. */
  isSyncPaused = false;
  /** While true, operations do not start until `resume` is called. */
  isFrozen = false;
  /** While true, new hints fail with HINTS_FULL. */
  isFullOfHints = false;
  /** If set, every operation fails with this error code. */
  failure: string | undefined;
  readonly #deferred: (() => void)[] = [];

  constructor(node: NodeId) {
    this.#actor = node.toString(16).padStart(16, "0");
  }

  versionsOf(key: Key): Versions {
    return this.entries.get(toMapKey(key))?.versions ?? noVersions;
  }

  put(entry: Entry): void {
    const versions = merge(this.versionsOf(entry.key), entry.versions);
    this.entries.set(toMapKey(entry.key), { key: entry.key, versions });
  }

  storeHints(targets: readonly NodeId[], { key, versions }: Entry): void {
    for (const target of targets) {
      const held = this.hints.get(target) ?? new Map<string, Entry>();
      const before = held.get(toMapKey(key))?.versions ?? noVersions;
      held.set(toMapKey(key), { key, versions: merge(before, versions) });
      this.hints.set(target, held);
    }
  }

  resume(): void {
    this.isSyncPaused = false;
    this.isFrozen = false;
    for (const callback of this.#deferred.splice(0)) callback();
  }

  run(work: StoreWork, done: Done): void {
    if (this.isFrozen) {
      this.#deferred.push(() => this.run(work, done));
      return;
    }
    if (this.failure !== undefined) {
      done({ kind: "failed", code: this.failure, message: "injected failure", applied: "no" });
      return;
    }
    if (work.kind === "store-hints" && this.isFullOfHints) {
      done({ kind: "failed", code: "HINTS_FULL", message: "injected failure", applied: "no" });
      return;
    }
    switch (work.kind) {
      case "read-batch":
        done({
          kind: "read-results",
          results: work.reads.map(({ key, targets }) => ({
            kind: "versions",
            versions: this.#find(key, targets),
            round: 0,
          })),
        });
        break;
      case "write":
        this.#write(work, done);
        break;
      case "replicate":
        for (const write of work.writes) this.put(write);
        this.#whenDurable(() => done({ kind: "replicated", rejected: [] }));
        break;
      case "store-hints":
        this.storeHints(work.targets, work.entry);
        this.#whenDurable(() => done({ kind: "durable" }));
        break;
      case "list":
        done(this.#list(work));
        break;
      default:
        throw new Error(`QuorumStore does not support ${work.kind}`);
    }
  }

  #write(work: StoreWork & { readonly kind: "write" }, done: Done): void {
    const { key, context, change, targets, siblingsMax } = work;
    const dot = { actor: this.#actor, counter: this.#counter + 1 };
    const written = applyWrite(this.#find(key, targets), context, dot, change);
    const { length } = written.versions.siblings;
    if (length > siblingsMax) {
      done({ kind: "too-many-siblings", siblings: length, bytes: 0 });
      return;
    }
    if (!written.isDuplicate) this.#counter += 1;
    const entry = { key, versions: written.versions };
    if (targets.length > 0) this.storeHints(targets, entry);
    else this.entries.set(toMapKey(key), entry);
    done({ kind: "written", round: 0, ...written });
    this.#whenDurable(() => done({ kind: "durable" }));
  }

  #find(key: Key, targets: readonly NodeId[]): Versions {
    if (targets.length === 0) return this.versionsOf(key);
    return targets
      .map((target) => this.hints.get(target)?.get(toMapKey(key))?.versions ?? noVersions)
      .reduce(merge);
  }

  #list({ after, limit }: StoreWork & { readonly kind: "list" }): StoreOutcome {
    const sorted = [...this.entries.values()].sort((a, b) => compareKeys(a.key, b.key));
    const left = sorted.filter(({ key }) => after === undefined || compareKeys(key, after) > 0);
    const page = { entries: left.slice(0, limit), isEnd: left.length <= limit };
    return { kind: "entries", ...page, round: 0 };
  }

  #whenDurable(callback: () => void): void {
    if (this.isSyncPaused) this.#deferred.push(callback);
    else callback();
  }
}
