/** Formats exported entries as NDJSON or TSV, and warns about fields that TSV omits. */

import type { BucketRecord, ExportedSibling } from "../../src/index.ts";
import { type Encoding, escapeBytes, parseEncoding, quote } from "../cli/bytes.ts";
import type { Invocation, Options } from "../cli/command.ts";
import { CommandError, exitCodes, usageError } from "../cli/exit.ts";
import { type Output, warn } from "../cli/output.ts";
import { plural } from "../cli/units.ts";
import { collectionMember } from "./collection-fields.ts";
import { entryLine, formatEntry, type LineFormat, type LineOptions } from "./entry-lines.ts";

interface Entry {
  readonly key: Uint8Array;
  readonly siblings: readonly Pick<ExportedSibling, "value" | "expiresAt">[];
  /** The entry's bucket name. The output omits the name of the default bucket. */
  readonly bucket?: string;
  /** True if the entry's bucket has a default TTL. */
  readonly hasBucketTtl?: boolean;
  /** Causal history, for entries read from a node's directory. */
  readonly versions?: string;
}

export class ExportFormatter {
  readonly isTsv: boolean;
  readonly #lineOptions: LineOptions;
  readonly #output: Output;
  #omittedExpiryCount = 0;
  #omittedBucketNameCount = 0;

  constructor({ options, output }: Invocation) {
    this.#lineOptions = { format: parseFormat(options), encoding: parseEncoding(options) };
    this.#output = output;
    this.isTsv = this.#lineOptions.format === "tsv";
    if (options["allBuckets"] !== true) return;
    if (this.isTsv)
      throw usageError("TSV cannot hold bucket names or settings", "use --format ndjson");
    if (options["bucket"] !== undefined)
      throw usageError("use --all-buckets or --bucket, not both");
  }

  formatLine(entry: Entry): string {
    if (!this.isTsv) return jsonLine(entry, this.#lineOptions.encoding, collectionMember);
    const { key, siblings, bucket = "", hasBucketTtl } = entry;
    const [only] = siblings;
    if (only === undefined || siblings.length > 1) {
      throw new CommandError(
        "CONFLICT",
        `${escapeBytes(key)} has siblings, which TSV cannot hold`,
        { exit: exitCodes.conflict, hint: "use --format ndjson" },
      );
    }
    if (only.expiresAt !== undefined || hasBucketTtl) this.#omittedExpiryCount += 1;
    if (bucket !== "") this.#omittedBucketNameCount += 1;
    return formatEntry(key, only.value, this.#lineOptions);
  }

  /** Without a settings line, `import` would create each of these buckets as an ordinary one. */
  warnOfOmittedConsistency(exported: readonly BucketRecord[]): void {
    for (const { name, consistent, home } of exported) {
      if (!consistent) continue;
      const problem = `bucket ${quote(name)} is consistent, with home ${quote(home ?? "")}, but only --all-buckets exports that setting`;
      const remedy =
        'before you import into a new bucket, run "kvctl bucket create NAME --consistent"';
      const message = `${problem}; ${remedy}`;
      warn(this.#output, { code: "CONSISTENCY_OMITTED", message, buckets: [name] });
    }
  }

  warnOfOmittedFields(): void {
    for (const [code, what, count] of [
      ["EXPIRY_OMITTED", "expiry time (TTL)", this.#omittedExpiryCount],
      ["BUCKET_NAMES_OMITTED", "bucket name", this.#omittedBucketNameCount],
    ] as const) {
      if (count === 0) continue;
      const entries = plural(count, "entry", "entries");
      const message = `TSV omits the ${what} of ${entries}; use --format ndjson`;
      warn(this.#output, { code, message });
    }
  }
}

/** Formats an entry as one NDJSON line, including the line feed. `memberOf` may replace "value". */
export function jsonLine(
  entry: Entry,
  encoding: Encoding,
  memberOf?: (value: Uint8Array) => string | undefined,
): string {
  const { key, siblings, bucket = "", hasBucketTtl, versions } = entry;
  let extra = bucket === "" ? "" : `,"bucket":${JSON.stringify(bucket)}`;
  // Write null for a value that never expires. Otherwise import would apply the bucket's TTL.
  if (bucket !== "" || hasBucketTtl || siblings.some(({ expiresAt }) => expiresAt !== undefined)) {
    const times = siblings.map(({ expiresAt }) => expiresAt ?? null);
    extra += `,"expiresAt":${JSON.stringify(times.length === 1 ? times[0] : times)}`;
  }
  if (versions !== undefined) extra += `,"versions":${JSON.stringify(versions)}`;
  const values = siblings.map(({ value }) => value);
  const member = encoding === "text" && values.length === 1 ? memberOf?.(values[0]!) : undefined;
  if (member !== undefined) extra = `,${member}${extra}`;
  const line = entryLine(key, member === undefined ? values : undefined, encoding);
  return extra === "" ? line : `${line.slice(0, -"}\n".length)}${extra}}\n`;
}

export function bucketSettingsLine(bucket: BucketRecord): string {
  const { name, r, w, resolver, ttlMs, consistent, home } = bucket;
  const settings = consistent ? { consistent, home, ttlMs } : { r, w, resolver, ttlMs };
  return `${JSON.stringify({ bucket: name, settings })}\n`;
}

export function parseFormat(options: Options): LineFormat {
  const { format = "ndjson" } = options;
  if (format === "ndjson" || format === "tsv") return format;
  throw usageError(`--format must be ndjson or tsv, got ${String(format)}`);
}
