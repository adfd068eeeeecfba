/**
 * Chooses the bucket of a command with `--db` and without `--bucket`. In a directory of `open`, that is
 * the application's bucket `main`, unless a script already keeps data in the default bucket.
 */

import type { NodeDirectory } from "../../src/store/node-directory.ts";
import type { CommandSpec, Invocation } from "../cli/command.ts";
import { warn } from "../cli/output.ts";
import { readDirectory } from "./database.ts";

export const mainBucket = "main";

const writingCommands = ["put", "del", "increment", "patch", "import"];
const readingCommands = ["get", "scan", "export", "watch"];
/** These options need an ordinary bucket, or select buckets themselves. */
const excludingOptions = ["bucket", "allBuckets", "blind", "context"];

/** Returns undefined if `open` has not used the directory. */
export async function impliedBucketOf(node: NodeDirectory): Promise<string | undefined> {
  const hasMain = node.buckets.some(({ name, consistent }) => name === mainBucket && consistent);
  if (!hasMain || node.memberCount > 1) return undefined;
  return (await node.isUnused("")) ? mainBucket : "";
}

/** Adds `--bucket main` to a command that runs as a client of the node in `db`, if that is implied. */
export async function withImpliedBucket(
  { name }: CommandSpec,
  invocation: Invocation,
): Promise<Invocation> {
  const { options, output } = invocation;
  const isWrite = writingCommands.includes(name);
  if (!isWrite && !readingCommands.includes(name)) return invocation;
  if (options["bucket"] === "")
    return { ...invocation, options: { ...options, bucket: undefined } };
  if (excludingOptions.some((option) => options[option] !== undefined)) return invocation;
  const bucket = await readDirectory(invocation, async () => undefined, impliedBucketOf);
  // The lines of an import can name their own buckets, which --bucket would override.
  if (bucket === mainBucket && name !== "import")
    return { ...invocation, options: { ...options, bucket } };
  if (bucket !== undefined && isWrite) {
    const message = `open() does not read the default bucket; to write its keys, pass --bucket ${mainBucket}`;
    warn(output, { code: "DEFAULT_BUCKET", message });
  }
  return invocation;
}
