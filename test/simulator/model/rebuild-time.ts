/** Bounds the time of a rebuild, which would otherwise excuse calls for as long as it lasts. */
import { type Conditions, faultConditions } from "./conditions.ts";

/** A run stores little data, so a rebuild consists mostly of retry intervals. */
const rebuildMsMax = 12_000;

/** Another node's disk below its reserve is no obstacle, because that node still serves reads. */
export function checkRebuildTimes(conditions: Conditions, now: number): string[] {
  return conditions.during(["rebuilding"], 0, now).flatMap(({ node, from, to }) => {
    const end = Math.min(to, now, conditions.stoppedAt);
    const obstacles = conditions
      .during([...faultConditions, "restarting", "moving"], from, end)
      .filter((span) => span.condition !== "full" || span.node === node);
    const isUnhindered = (start: number): boolean =>
      start + rebuildMsMax < end &&
      !obstacles.some((span) => span.to > start && span.from < start + rebuildMsMax);
    const start = [from, ...obstacles.map((span) => span.to)].find(isUnhindered);
    if (start === undefined) return [];
    return `node ${node} was rebuilding for ${Math.round(end - start)} ms from ${Math.round(start % 1e8)}, over the limit of ${rebuildMsMax} ms`;
  });
}
