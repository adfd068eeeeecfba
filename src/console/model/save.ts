/** Writes the editor's drafts. Each save reads the key, and follows the plan for its current values. */
import {
  ApiError,
  type Entry,
  fetchRing,
  type KeyName,
  patchKey,
  readKey,
  type Ttl,
  writeKey,
} from "./api.ts";
import { type Bytes, encodeText } from "./bytes.ts";
import { type BucketKind, isOneOf, planSave } from "./save-plan.ts";

interface Bucket extends BucketKind {
  /** The default TTL, or Infinity. */
  readonly ttlMs: number;
}

export interface SaveRequest {
  /** The read whose values the draft replaces. */
  readonly original: Entry;
  readonly displayed: Entry;
  readonly draft: Bytes;
  readonly ttl: Ttl;
  /** The last expiry time that was displayed. It is kept if the key has since been deleted. */
  readonly lastExpiresAt: number | undefined;
}

/** A save starts again if the key changes between its read and its write. */
const attemptsMax = 5;

/** The saves of one editor. */
export class Saver {
  readonly #uncertain: { readonly name: KeyName; readonly draft: Bytes }[] = [];

  /** Returns the drafts whose saves failed, but may have been applied. */
  uncertainDrafts({ bucket, key }: KeyName): Bytes[] {
    return this.#uncertain
      .filter(({ name }) => name.bucket === bucket && name.key === key)
      .map(({ draft }) => draft);
  }

  /** Refuses to replace a value, unless an uncertain save of this editor has written it. */
  create(name: KeyName, draft: Bytes, ttl: Ttl): Promise<void> {
    const uncertain = this.uncertainDrafts(name);
    return this.#run(name, draft, async ({ isConsistent }, isFirstAttempt) => {
      if (isConsistent && isFirstAttempt && uncertain.length === 0)
        return writeKey(name, draft, "absent", ttl);
      const current = await readKey(name);
      if (current.values.length > 0 && !isOneOf(current.values, uncertain))
        throw new Error("This key already exists. Open the existing key to edit its value.");
      return writeKey(name, draft, { unchanged: current }, ttl);
    });
  }

  save(name: KeyName, request: SaveRequest): Promise<void> {
    const { original, displayed, draft, lastExpiresAt } = request;
    const uncertain = this.uncertainDrafts(name);
    const edit = { original: original.values, displayed: displayed.values, uncertain, draft };
    return this.#run(name, draft, async (bucket) => {
      const current = await readKey(name);
      const plan = planSave(edit, current.values, bucket);
      if (plan.kind === "refuse") throw new RefusedSave();
      const isCreated = request.ttl === "keep" && current.values.length === 0;
      const ttl = isCreated ? remainingTtlMs(lastExpiresAt) : request.ttl;
      if (plan.kind === "patch") {
        // The key may be deleted or expire before the patch arrives, which then creates it.
        if (ttl === "keep")
          return patchKey(name, plan.fields, { initialTtlMs: remainingTtlMs(current.expiresAt) });
        return patchKey(name, plan.fields, { ttlMs: ttl === "bucket" ? bucket.ttlMs : ttl });
      }
      if (plan.kind === "sibling") return writeKey(name, draft, { covered: original }, ttl);
      // With a context, the increments that follow the read are added to the total.
      if (plan.kind === "add")
        return writeKey(name, encodeText(`${plan.total}`), { covered: current }, ttl);
      return writeKey(
        name,
        plan.kind === "merge" ? plan.value : draft,
        { unchanged: current },
        ttl,
      );
    });
  }

  async #run(
    name: KeyName,
    draft: Bytes,
    write: (bucket: Bucket, isFirstAttempt: boolean) => Promise<void>,
  ): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await write(await fetchBucket(name.bucket), attempt === 1);
      } catch (error) {
        if (!(error instanceof ApiError) || error instanceof RefusedSave) throw error;
        if (error.applied !== "no") this.#uncertain.push({ name, draft });
        const isOutdated = error.code === "PRECONDITION_FAILED" && error.applied === "no";
        if (!isOutdated || attempt === attemptsMax) throw error;
      }
    }
  }
}

class RefusedSave extends ApiError {
  constructor() {
    const detail = "the draft cannot be merged with the key's current value";
    super({ code: "PRECONDITION_FAILED", detail, applied: "no" });
  }
}

/** The ring that the page has polled may be older than the bucket. */
async function fetchBucket(name: string): Promise<Bucket> {
  const settings = (await fetchRing()).buckets.find((bucket) => bucket.name === name);
  return {
    resolver: settings?.resolver ?? "siblings",
    isConsistent: settings?.consistency !== undefined,
    ttlMs: settings?.ttlMs || Infinity,
  };
}

function remainingTtlMs(expiresAt: number | undefined): number {
  if (expiresAt === undefined)
    throw new Error("The node did not report this key's expiry. Choose one in the editor.");
  const ttlMs = expiresAt - Date.now();
  if (ttlMs <= 0) throw new Error("The key has expired. Choose a new expiry to write it again.");
  return ttlMs;
}
