/** What the main thread and the script threads share, so that only the latter load Lua. */
import { createHash } from "node:crypto";

export const compileErrorText = "Error compiling script";

export function sha1Of(binary: string): string {
  return createHash("sha1").update(binary, "latin1").digest("hex");
}
