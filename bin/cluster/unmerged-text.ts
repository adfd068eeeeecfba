/** Describes the keys that are too large to merge, for `status`, `repair` and `backup`. */
import type { Status, UnmergedKey } from "../../src/index.ts";
import { describeKey, escapeControls } from "../cli/bytes.ts";

export function describeUnmergedKey({ bucket, key }: UnmergedKey): string {
  const binary = key.replace(/%(..)/g, (_, hex: string) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  );
  return describeKey(Buffer.from(binary, "latin1"), bucket);
}

export function unmergedLines(keys: Status["unmergedKeys"] = []): string[] {
  const lines = keys.map(
    (one) => `! ${describeUnmergedKey(one)} has concurrent values that are too large to merge`,
  );
  // The remedy is the same for every key.
  return keys[0] === undefined ? [] : [...lines, `  ${escapeControls(keys[0].remedy)}`];
}
