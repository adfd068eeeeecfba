/** Formats the key counts and sizes that a cluster reports. */

/** A value is null if the nodes cannot count it, and absent if they are too old or may not tell. */
export function formatKnown(
  value: number | null | undefined,
  format: (value: number) => string,
): string {
  return typeof value === "number" ? format(value) : "unknown";
}
