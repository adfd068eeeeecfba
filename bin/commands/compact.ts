/** compact: manual compaction of a key range. */

import { parseRange } from "../lib/arguments.ts";
import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { diskBytes, withDatabase } from "../lib/database.ts";
import { size } from "../lib/units.ts";

export const compactCommand: CommandSpec = {
  name: "compact",
  summary: "compact SSTables to reclaim the space of deleted entries",
  options: [...flags.range, ...flags.encodings],
  examples: ["kvctl --db data compact", "kvctl --db data compact --prefix log:"],
  run: compact,
};

async function compact(invocation: Invocation): Promise<void> {
  const { options, output } = invocation;
  const { gte, lt } = parseRange(options);
  const [before, after] = await withDatabase(invocation, "write", async (engine) => {
    const first = engine.stats();
    await engine.compact({ gte, lt });
    return [diskBytes(first), diskBytes(engine.stats())] as const;
  });
  const text = `compacted: ${size(before)} before, ${size(after)} after\n`;
  await output.result({ bytesBefore: before, bytesAfter: after }, text);
}
