/**
 * The reference model of a patched object, an observed-remove map. A removal, a delete or a whole
 * write removes exactly the writes that it saw. Of concurrent values of a field, the latest wins.
 */
import { latestOf, unseenBy, type Write } from "./writes.ts";

export type Fields = Readonly<Record<string, number>>;

export type MapChange =
  /** Null removes a field. */
  | { readonly kind: "patch"; readonly fields: Readonly<Record<string, number | null>> }
  | { readonly kind: "set"; readonly value: Fields }
  | { readonly kind: "delete" };

type MapWrite = Write<MapChange>;

/**
 * Returns the permitted results of a read, in the form of `formatObjects`. Concurrent sets are
 * siblings, and the patches that remain apply to each of them.
 */
export function objectsOf(writes: readonly MapWrite[]): string[] {
  const wholeWrites = writes.filter(({ change }) => ["set", "delete"].includes(change.kind));
  const patchesOf = (name: string): MapWrite[] => writes.filter((write) => name in fieldsOf(write));
  let overlays: Fields[] = [{}];
  for (const name of new Set(writes.flatMap((write) => Object.keys(fieldsOf(write))))) {
    const remaining = unseenBy([...wholeWrites, ...patchesOf(name)], patchesOf(name));
    const winners = latestOf(remaining.filter((write) => fieldsOf(write)[name] !== null));
    if (winners.length === 0) continue;
    overlays = overlays.flatMap((overlay) =>
      winners.map((write) => ({ ...overlay, [name]: fieldsOf(write)[name]! })),
    );
  }
  const bases = unseenBy(wholeWrites, wholeWrites).flatMap((write) => {
    if (write.change.kind !== "set") return [];
    const isKept = (name: string): boolean => !patchesOf(name).some(({ saw }) => saw.has(write));
    return [Object.fromEntries(Object.entries(write.change.value).filter(([n]) => isKept(n)))];
  });
  return overlays.map((overlay) => {
    if (bases.length > 0) return formatObjects(bases.map((base) => ({ ...base, ...overlay })));
    return formatObjects(Object.keys(overlay).length > 0 ? [overlay] : []);
  });
}

/** Returns a text that does not depend on the order of the siblings or their fields. Absent is "". */
export function formatObjects(siblings: readonly Fields[]): string {
  const texts = siblings.map((fields) => JSON.stringify(fields, Object.keys(fields).sort()));
  return [...new Set(texts)].sort().join(" | ");
}

function fieldsOf({ change }: MapWrite): Readonly<Record<string, number | null>> {
  return change.kind === "patch" ? change.fields : {};
}
