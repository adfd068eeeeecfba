/** Converts a key's versions to the JSON that `kvctl versions` shows for each replica. */
import { withoutLock } from "../../model/versions/locks.ts";
import { timedValuesOf } from "../../model/versions/ttl-records.ts";
import { isTombstone, type Versions } from "../../model/versions/versions.ts";

export interface DescribedVersions {
  /** The version vector, as pairs of actor and counter. */
  readonly vector: readonly (readonly [actor: string, counter: number])[];
  /** The IDs (actor, counter) of overwritten writes that are not included in `vector`. */
  readonly dots: readonly (readonly [actor: string, counter: number])[];
  readonly siblings: readonly {
    readonly dot: readonly [actor: string, counter: number];
    readonly time: number;
    /** When reads stop returning the sibling, or 0 for never. Other siblings can change the stored time. */
    readonly expiresAt: number;
    readonly bytes: number;
    /** The first 64 bytes of the value, in hex. */
    readonly head: string;
    /** The start of a patched field's name, as JSON text without the quotes. */
    readonly field?: string | undefined;
    readonly role?: string | undefined;
  }[];
  readonly isTombstone: boolean;
}

const headBytes = 64;

export function describeVersions(stored: Versions): DescribedVersions {
  const versions = withoutLock(stored);
  const ends = new Map(timedValuesOf(versions.siblings).map((one) => [one.dot, one.expiresAt]));
  return {
    vector: versions.vector.map(({ actor, counter }) => [actor, counter]),
    dots: versions.dots.map(({ actor, counter }) => [actor, counter]),
    siblings: versions.siblings.map(({ dot, time, expiresAt, value, field, role }) => ({
      dot: [dot.actor, dot.counter],
      time,
      // A TTL record shows the expiry time that it gives to the key.
      expiresAt: ends.get(dot) ?? expiresAt,
      bytes: value.length,
      head: value.subarray(0, headBytes).toHex(),
      ...(field !== undefined && { field: field.slice(0, headBytes) }),
      ...(role && { role }),
    })),
    isTombstone: isTombstone(versions),
  };
}
