/**
 * Makes a script that was loaded through one node available through all. A new script is sent to the
 * live nodes, so that it survives the failure of this one. A node that lacks a script, as after a
 * restart, asks the others.
 *
 * One survey runs at a time, and the requests that arrive meanwhile share the next. Clients therefore
 * cannot use up the surveys of admin commands, and peers see a load and a flush in order.
 */
import type { ScriptsAnswer, ScriptsQuestion } from "../../core/admin/survey-schema.ts";
import { ClusterError } from "../../errors.ts";
import type { RequestService } from "../requests/request-service.ts";
import { type ScriptCache, scriptsMax } from "./script-cache.ts";

interface Batch {
  flush: boolean;
  /** Digests of the scripts to send and to ask for. */
  readonly add: Set<string>;
  readonly find: Set<string>;
  readonly done: Promise<void>;
}

/** A survey takes 80% of this time, so it waits 500 ms for a node that has stopped answering. */
const deadlineMs = 625;

export class SharedScripts {
  readonly #cache: ScriptCache;
  readonly #requests: RequestService;
  #next: Batch | undefined;
  #last = Promise.resolve();

  constructor(cache: ScriptCache, requests: RequestService) {
    this.#cache = cache;
    this.#requests = requests;
  }

  /** Caches and shares a script, and returns its digest. Rejects if the peers may have ignored it. */
  async load(source: string): Promise<string> {
    const sha1 = this.#cache.add(source);
    await this.share(sha1);
    // A node that is still starting offers the script to its peers when they connect.
    if (!this.#requests.isReady) return sha1;
    const { node } = this.#requests;
    if (node.pubsub.phase() !== "departing") return sha1;
    const message = `node ${node.id} has handed over its data and is leaving; retry on another node`;
    throw new ClusterError("NOT_READY", message, { applied: "no" });
  }

  /** Sends a cached script to the live nodes. Never rejects. */
  share(sha1: string): Promise<void> {
    const batch = this.#batch();
    batch.add.add(sha1);
    return batch.done;
  }

  /** Copies the scripts that this node lacks from the nodes that have them. */
  async fetch(digests: readonly string[]): Promise<void> {
    const missing = digests.filter((sha1) => this.isMissing(sha1));
    if (missing.length === 0) return;
    const batch = this.#batch();
    for (const sha1 of missing) batch.find.add(sha1.toLowerCase());
    await batch.done;
  }

  /** Whether the text is a digest that only another node can know. */
  isMissing(sha1: string): boolean {
    return this.#cache.get(sha1) === undefined && /^[\da-f]{40}$/i.test(sha1);
  }

  flush(): Promise<void> {
    this.#cache.clear();
    const batch = this.#batch();
    batch.flush = true;
    return batch.done;
  }

  #batch(): Batch {
    if (this.#next !== undefined) return this.#next;
    this.#last = this.#last.then(() => this.#send(this.#next!));
    this.#next = { flush: false, add: new Set(), find: new Set(), done: this.#last };
    return this.#next;
  }

  async #send(batch: Batch): Promise<void> {
    this.#next = undefined;
    const cache = this.#cache;
    const [toAdd, toFind] = [[...batch.add], [...batch.find]];
    for (let { flush } = batch; flush || toAdd.length + toFind.length > 0; flush = false) {
      const { flushCount } = cache;
      const find = toFind.splice(0, scriptsMax);
      const { sources } = await this.#ask({ flush, add: cache.takeForMessage(toAdd), find });
      // The answers may be older than a flush.
      if (cache.flushCount !== flushCount) return;
      const found = new Set(sources.map((source) => cache.add(source)));
      const rest = find.filter((sha1) => !found.has(sha1));
      // The answers may have been full.
      if (rest.length < find.length) toFind.push(...rest);
    }
  }

  /** A failure counts as no answer, because a client loads its script again after `NOSCRIPT`. */
  async #ask(question: ScriptsQuestion): Promise<ScriptsAnswer> {
    const none = { sources: [] };
    if (!this.#requests.isReady || this.#requests.isDraining) return none;
    const text = JSON.stringify(question);
    const command = { kind: "admin", name: "share-scripts", arguments: text, deadlineMs } as const;
    return new Promise((resolve) =>
      this.#requests.submit(command, "the Redis listener", (result) =>
        resolve(result.kind === "answer" ? JSON.parse(result.json) : none),
      ),
    );
  }
}
