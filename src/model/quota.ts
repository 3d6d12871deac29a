/**
 * Quotas: limits for the streams whose names have a prefix. A prefix with variables, such as `users/{sub}/`, has the
 * limits once for each value. One that ends with `{name}` has them for each stream.
 * The name of a stream decides, and never the caller.
 * @module
 */

import { invalidField } from "./errors.ts";
import { encodeName } from "./name-segment.ts";
import { checkTemplate } from "./pattern-template.ts";
import { checkNoSecret, isSystemName } from "./stream-name.ts";

/** In each limit, 0 means none. */
export interface Quota {
  readonly prefix: string;
  readonly maxStreams: number;
  readonly maxBytes: number;
  readonly maxLifetimeS: number;
  readonly maxRetentionAgeS: number;
  readonly maxRetentionBytes: number;
}

/** The streams that share the limits of a quota. `prefix` has the values of the quota's variables. */
export interface QuotaUsage {
  readonly quota: Quota;
  readonly prefix: string;
  readonly streams: number;
  readonly bytes: number;
}

export const quotasMax = 1_000;
/** In one listing of the usage. */
export const listedPrefixesMax = 1_000;
const prefixMaxBytes = 500;
const variables = /\{[^}]*\}/g;

/** Stands for the whole rest of a name. */
const eachName = "{name}";

export function isPerStream({ prefix }: Pick<Quota, "prefix">): boolean {
  return prefix.endsWith(eachName);
}

/** A quota's prefix as callers see it. @param prefix The same with the values of its variables. */
export function quotaPattern(quota: Pick<Quota, "prefix">, prefix = quota.prefix): string {
  return isPerStream(quota) ? prefix : `${prefix}*`;
}

/** The prefix without a final `{name}`. */
export function templateOf(quota: Pick<Quota, "prefix">): string {
  return isPerStream(quota) ? quota.prefix.slice(0, -eachName.length) : quota.prefix;
}

export function hasLimits({ prefix: _, ...limits }: Quota): boolean {
  return Object.values(limits).some((limit) => limit > 0);
}

/** The quotas after one was replaced, sorted by prefix. A quota without limits is removed. */
export function withQuota(quotas: readonly Quota[], quota: Quota): Quota[] {
  const others = quotas.filter(({ prefix }) => prefix !== quota.prefix);
  return hasLimits(quota) ? [...others, quota].sort((a, b) => (a.prefix < b.prefix ? -1 : 1)) : others;
}

/** Returns the prefix without a trailing `*`. @throws {TailraceError} `invalid_field` */
export function checkedQuotaPrefix(pattern: string, field: string): string {
  const prefix = pattern.replace(/\*$/, "");
  // An empty prefix is more likely an unset variable than a wish to limit all streams.
  if (pattern === "") throw invalidField(field, "it is empty", "Use a prefix such as users/, or * for all streams");
  if (prefix.length > prefixMaxBytes)
    throw invalidField(field, "it is too long", `Use at most ${prefixMaxBytes} bytes`);
  checkNoSecret(prefix, field);
  if (isSystemName(prefix)) throw invalidField(field, "system streams have no quotas", "Omit the leading _");
  const raw = prefix
    .replace(variables, "")
    .split("/")
    .find((segment) => /[@|]/.test(segment));
  if (raw !== undefined) {
    const hint = `A user's id is encoded in stream names: write ${encodeName(raw)}`;
    throw invalidField(field, `${JSON.stringify(raw)} can't be part of a name`, hint);
  }
  const template = templateOf({ prefix });
  if (template.includes(eachName)) {
    const hint = "Use chats/{name} to limit each stream, or chats/{sub}/ to limit each prefix below chats/";
    throw invalidField(field, `it has ${eachName} before its end`, hint);
  }
  checkTemplate(`${template}*`, field);
  return prefix;
}

/** Finds the quotas of a name, without trying each quota. */
export class QuotaIndex {
  /** By the text before the first variable. */
  readonly #byHead: ReadonlyMap<string, readonly { readonly quota: Quota; readonly form: RegExp }[]>;
  readonly #headLengths: readonly number[];

  constructor(quotas: readonly Quota[]) {
    const byHead = new Map<string, { quota: Quota; form: RegExp }[]>();
    for (const quota of quotas) {
      const texts = templateOf(quota).split(variables);
      const rest = isPerStream(quota) ? ".*(?<=[^/])$" : "";
      const [head = ""] = texts;
      const form = new RegExp(`^${texts.map((text) => text.replace(/\W/g, "\\$&")).join("[^/]+")}${rest}`);
      byHead.set(head, [...(byHead.get(head) ?? []), { quota, form }]);
    }
    this.#byHead = byHead;
    this.#headLengths = [...new Set([...byHead.keys()].map(({ length }) => length))];
  }

  /** The quotas that apply to a name, each with the part of the name that it matches. */
  matches(name: string): Pick<QuotaUsage, "quota" | "prefix">[] {
    const matches: Pick<QuotaUsage, "quota" | "prefix">[] = [];
    for (const length of isSystemName(name) ? [] : this.#headLengths) {
      if (length > name.length) continue;
      for (const { quota, form } of this.#byHead.get(name.slice(0, length)) ?? []) {
        const prefix = form.exec(name)?.[0];
        if (prefix !== undefined) matches.push({ quota, prefix });
      }
    }
    return matches;
  }
}
