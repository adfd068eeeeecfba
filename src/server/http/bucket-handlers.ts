/** Handles the creation of a bucket. */
import { isUtf8 } from "node:buffer";
import { z } from "zod";
import { resolverNames } from "../../core/ring/buckets.ts";
import { invalidArgument } from "../../errors.ts";
import { withJsonBody } from "./json-body.ts";
import { percentDecode } from "./percent-encoding.ts";
import { jsonResponse } from "./responses.ts";

/** The core checks the ranges. */
export const bucketBody = z.strictObject({
  r: z.int().optional(),
  w: z.int().optional(),
  resolver: z.enum(resolverNames).optional(),
  ttlMs: z.int().optional(),
  consistent: z.boolean().optional(),
  home: z.string().optional().meta({ description: "The home data centre of a consistent bucket." }),
});

export const createBucket = withJsonBody(bucketBody, async ({ operations, rest }, _, settings) => {
  const bytes = percentDecode(rest);
  if (!isUtf8(bytes)) throw invalidArgument("the bucket name must be percent-encoded UTF-8");
  const name = bytes.toString();
  const { buckets } = await operations.admin("bucket-create", { ...settings, name });
  return jsonResponse(buckets.find((bucket) => bucket.name === name));
});
