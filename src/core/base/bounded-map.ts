/** Limits the size of a Map by evicting the entry that was set longest ago. */

export function setBounded<K, V>(map: Map<K, V>, key: K, value: V, sizeMax: number): void {
  // Reinsert the key, because a Map iterates in insertion order.
  map.delete(key);
  map.set(key, value);
  if (map.size > sizeMax) map.delete(map.keys().next().value!);
}
