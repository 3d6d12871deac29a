/**
 * Sets an entry, and makes it the newest one. If the map then has more than `max` entries, evicts the oldest one.
 * @returns The evicted value, if any.
 */
export function setNewest<K, V>(map: Map<K, V>, key: K, value: V, max: number): V | undefined {
  map.delete(key);
  map.set(key, value);
  if (map.size <= max) return undefined;
  const [oldest] = map;
  if (oldest) map.delete(oldest[0]);
  return oldest?.[1];
}
