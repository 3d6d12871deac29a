/**
 * A quota doesn't count records that are only in the archive. These warnings tell an administrator when that matters.
 * @module
 */
import { segmentsOf } from "../../model/pattern-template.ts";
import { type Quota, quotaPattern, templateOf } from "../../model/quota.ts";
import type { PrefixDefaults } from "../../model/stream-settings.ts";
import { withDefaults } from "../../model/with-defaults.ts";

/** Undefined unless new streams under both the quota and `prefix` would move any number of bytes to the archive. */
export function warningOfDefaults(quota: Quota, prefix: string, defaults: PrefixDefaults): string | undefined {
  if (quota.maxBytes === 0 || quota.maxRetentionBytes > 0) return undefined;
  const values = prefix.split("/");
  const filled = segmentsOf(`${templateOf(quota)}*`)
    .map((segment, at) => (segment.startsWith("{") ? values[at] || "x" : segment))
    .join("/")
    .slice(0, -1);
  const name = filled.length > prefix.length ? filled : prefix;
  if (!name.startsWith(filled) || !name.startsWith(prefix)) return undefined;
  const { localRetentionAgeS, localRetentionBytes } = withDefaults(defaults, name, {});
  if (!localRetentionAgeS && !localRetentionBytes) return undefined;
  const hint = "Give the quota a max_retention_bytes (--retention-bytes), which includes the archive";
  return `${uncounted(quota)}, and the defaults give new streams there a local retention. ${hint}`;
}

/** The settings of existing streams are in their own logs, which are not woken for a warning. */
export function warningOfStreams(quota: Quota): string {
  const hint = "If existing streams there have a local retention, give them a retention_bytes (--retention-bytes) too";
  return `${uncounted(quota)}. ${hint}`;
}

function uncounted(quota: Quota): string {
  return `The quota "${quotaPattern(quota)}" doesn't count bytes that are only in the archive`;
}
