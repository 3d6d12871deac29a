/**
 * Looks up usage for people: by a prefix as they type it, or by their permissions.
 * @module
 */
import type { Permission } from "./gen/tailrace/v1/access_pb.ts";
import type { QuotaUsage } from "./gen/tailrace/v1/stream_pb.ts";

/** Each takes a call. */
const ownPrefixesMax = 20;

/** The usage of a stream or a prefix, whose final slash may be missing, and of the caller's own ones below it. */
export async function lookUpUsage(
  typed: string,
  permissions: readonly Permission[],
  get: (prefix: string) => Promise<{ usage: QuotaUsage[] }>,
): Promise<QuotaUsage[]> {
  const prefix = withFinalSlash(typed);
  const viewed = permissions.find(({ operation }) => operation === "view")?.streams ?? [];
  const own = viewed.filter((each) => each.startsWith(prefix) && !each.startsWith("_"));
  // A scope's many single names must not displace its prefixes.
  own.sort((a, b) => Number(b.endsWith("*")) - Number(a.endsWith("*")));
  const asked = new Set([prefix, typed.replace(/\*$/, ""), ...own.slice(0, ownPrefixesMax)]);
  const rows = (await Promise.all([...asked].map((each) => get(each)))).flatMap(({ usage }) => usage);
  return distinctUsage(rows.filter((row) => row.prefix.endsWith("*") || row.streams > 0n));
}

/** A final `*` marks a prefix as complete. */
export function withFinalSlash(typed: string): string {
  return /[^/*]$/.test(typed) ? `${typed}/` : typed.replace(/\*$/, "");
}

/** Each row once, the largest first. */
export function distinctUsage(rows: readonly QuotaUsage[]): QuotaUsage[] {
  const byKey = new Map(rows.map((row) => [`${row.prefix} ${row.quota?.prefix}`, row]));
  return [...byKey.values()].sort((a, b) => Number(b.storedBytes - a.storedBytes));
}
