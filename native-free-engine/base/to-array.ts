/** Collects the remaining items of a scan. `Array.fromAsync` needs Node 22. */
export async function toArray<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}
