/** A value of `--archive` without the slashes that don't change its meaning. All nodes must have the same. */
export function plainLocation(location: string): string {
  return location.replace(/(?<=[^:/])\/+/g, "/").replace(/(?<=[^/])\/$/, "");
}
