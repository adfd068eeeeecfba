/** The engines that can be compared, in the order of the tables. */
import type { TargetAdapter } from "../target.ts";
import { baselineTargets } from "./baseline.ts";
import { classicLevel } from "./classic-level.ts";
import { everwrite, otherCacheTargets } from "./everwrite.ts";
import { lmdb } from "./lmdb.ts";
import { noopTarget } from "./noop.ts";
import { rocksdb } from "./rocksdb.ts";
import { sqlite } from "./sqlite.ts";

export const peerTargets: readonly TargetAdapter[] = [classicLevel, lmdb, rocksdb, sqlite];

export function allTargets(): TargetAdapter[] {
  return [everwrite, ...otherCacheTargets(), ...baselineTargets(), ...peerTargets, noopTarget];
}

export function getTarget(name: string): TargetAdapter {
  const found = allTargets().find((target) => target.name === name);
  if (found === undefined) throw new Error(`unknown engine ${name}`);
  return found;
}
