/**
 * Runs a `getMany` of a sole member with requests, as one queued call that reads one instant
 * (calls/lookup.ts). The call holds all its keys, so it follows their earlier writes and precedes the later ones.
 */
import type { CallBackend } from "../../calls/backend.ts";
import { lookUpKeys } from "../../calls/lookup.ts";
import { withLostViewRetries } from "../../calls/view-lease.ts";
import { foundOfEntry } from "../../protocol/view-entries.ts";
import type { Found } from "../api.ts";
import { listingBackend } from "../client-deps.ts";
import { keyOfName } from "../convert/key-names.ts";
import { foundFromReply } from "../convert/results.ts";
import type { QueuedCall, Task } from "../queue/queued-call.ts";
import type { UpdateTarget } from "../updates/update.ts";
import type { ReadList } from "./read-many.ts";

/** The gets that run at once if the node has no views. */
const concurrentGetsMax = 64;

export class LookupTask implements Task<Found<unknown>[]> {
  readonly #target: UpdateTarget;
  readonly #list: ReadList;

  constructor(target: UpdateTarget, list: ReadList) {
    this.#target = target;
    this.#list = list;
  }

  async run(call: QueuedCall): Promise<Found<unknown>[]> {
    const found = await withLostViewRetries(() => this.#lookUp(call));
    return found.length > 0 ? found : this.#getEach(call);
  }

  async #lookUp(call: QueuedCall): Promise<Found<unknown>[]> {
    const { bucket } = this.#target;
    const { names, keys, options, codec, convert } = this.#list;
    const wholeKeys = names.map((name) => keyOfName(bucket, name).bytes);
    const query = { wantsContexts: true, r: options.r };
    const results: Found<unknown>[] = [];
    for await (const entries of lookUpKeys(this.#backendOf(call), bucket, wholeKeys, query))
      for (const entry of entries) {
        const reply = { result: foundOfEntry(entry), signedContext: entry.signedContext };
        results.push(convert(foundFromReply(reply, entry.key.bytes), keys[results.length]!, codec));
      }
    return results;
  }

  /** The node runs release 0.7.0, or has got another member since the client's ring. */
  async #getEach(call: QueuedCall): Promise<Found<unknown>[]> {
    const { bucket, requests } = this.#target;
    const { names, keys, optionsOf, codec, convert } = this.#list;
    const results: Found<unknown>[] = [];
    while (results.length < names.length) {
      const start = results.length;
      const gets = names.slice(start, start + concurrentGetsMax).map(async (name, offset) => {
        const found = await requests.get(keyOfName(bucket, name), optionsOf(start + offset), call);
        return convert(found, keys[start + offset]!, codec);
      });
      results.push(...(await Promise.all(gets)));
      call.deadline.restart();
    }
    return results;
  }

  /** Each page restarts the call's default timeout. */
  #backendOf({ lane, deadline, signal }: QueuedCall): CallBackend {
    const { deps } = this.#target;
    const routing = { position: undefined, bucket: undefined, preferred: 0, lane };
    const uncancelled = listingBackend(deps, { timeoutMs: this.#list.options.timeoutMs });
    return {
      ...uncancelled,
      uncancelled,
      send: async (command) => {
        const request = { ...routing, command, signedContext: undefined, deadline, signal };
        const reply = await deps.calls.run(request);
        deadline.restart();
        return reply;
      },
    };
  }
}
