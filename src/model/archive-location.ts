/** A value of `--archive` without the slashes that don't change its meaning. All nodes must have the same. */
export function plainLocation(location: string): string {
  return location.replace(/(?<=[^:/])\/+/g, "/").replace(/(?<=[^/])\/$/, "");
}

/** Whether the location of an archive or of backups is a bucket. Otherwise it is a folder. */
export function isBucket(location: string): boolean {
  return location.startsWith("s3://");
}
