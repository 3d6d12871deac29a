/**
 * Looks up usage for people: by a prefix as they type it, or by their permissions.
 * @module
 */
import type { Permission } from "./gen/tailrace/v1/access_pb.ts";
import type { QuotaUsage } from "./gen/tailrace/v1/stream_pb.ts";

/** Each takes a call. */
const ownPrefixesMax = 20;

/** The usage of a prefix, whose final slash may be missing, and of the caller's own prefixes below it. */
export async function lookUpUsage(
  typed: string,
  permissions: readonly Permission[],
  get: (prefix: string) => Promise<{ usage: QuotaUsage[] }>,
): Promise<QuotaUsage[]> {
  const prefix = withFinalSlash(typed);
  const viewed = permissions.find(({ operation }) => operation === "view")?.streams ?? [];
  const own = viewed.filter((each) => each.startsWith(prefix) && each.endsWith("*") && !each.startsWith("_"));
  const answers = await Promise.all([prefix, ...own.slice(0, ownPrefixesMax)].map((each) => get(each)));
  return distinctUsage(answers.flatMap(({ usage }) => usage));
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
