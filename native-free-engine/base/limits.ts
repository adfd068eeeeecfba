/** Hard limits of the engine. No option can raise them. */
import { assert } from "./assert.ts";

/** Maximum key size: 64 KiB. Empty keys are allowed. */
export const keyBytesMax = 64 << 10;
/** Maximum value size: 16 MiB. Empty values are allowed. */
export const valueBytesMax = 16 << 20;
/** Maximum size of an atomic batch, as encoded in the WAL: 128 MiB. */
export const batchBytesMax = 128 << 20;
export const memtableBytesMax = 128 << 20;
export const memtableBytesMin = 1 << 10;
/** Maximum block cache size: 256 GiB, so that cache addresses stay in V8's small integer range. */
export const cacheBytesMax = 256 * 2 ** 30;
export const levelCount = 7;
/**
 * Maximum number of full tables whose indexes and filters stay in memory, unless more fit in half
 * of the block cache's size. A smaller table counts as a fraction, because level 0 can hold
 * hundreds. The least recently used table is closed first.
 */
export const openTablesMax = 512;
/** Range of the `maxOpenFiles` option. */
export const openFilesMin = 14;
export const openFilesMax = 1 << 20;
/** The part of `maxOpenFiles` reserved for logs, the manifest and the lock, as in LevelDB. */
export const reservedFiles = 10;

assert(keyBytesMax + valueBytesMax < batchBytesMax, "one entry must fit into one batch");
assert(batchBytesMax < 2 ** 31, "WAL offsets must fit in 31 bits");

/** The most keys that one watch can name. */
export const watchKeysMax = 1_000;
