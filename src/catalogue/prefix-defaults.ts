/**
 * Default settings for the new streams under a prefix. They are part of the catalogue, so they hold whichever node leads
 * it.
 * @module
 */

import { invalidField, limitExceeded } from "../model/errors.ts";
import { checkNoSecret, checkStreamName, isSystemName, streamNameMaxBytes } from "../model/stream-name.ts";
import type { PrefixDefaults } from "../model/stream-settings.ts";
import { catalogueMaxBytes } from "./entries.ts";

/** Limit on the prefixes that have defaults. */
const prefixDefaultsMax = 1_000;

/** Returns the prefix without a trailing `*`. @throws {TailraceError} `invalid_field` */
export function checkedPrefix(pattern: string): string {
  const prefix = pattern.replace(/\*$/, "");
  checkNoSecret(prefix, "prefix");
  if (isSystemName(prefix)) throw invalidField("prefix", "system streams have no defaults", "Omit the leading _");
  // A prefix is valid if some name begins with it.
  checkStreamName(prefix.length < streamNameMaxBytes ? `${prefix}x` : prefix, "prefix");
  return prefix;
}

/** @throws {TailraceError} `limit`: no further prefix fits. */
export function checkRoomFor(prefix: string, defaults: PrefixDefaults, streamBytes: number): void {
  if (defaults.has(prefix)) return;
  const what = `Cannot set defaults for "${prefix}"`;
  const hint = "Remove defaults that you don't need, or use shorter prefixes that cover more streams";
  if (defaults.size >= prefixDefaultsMax)
    throw limitExceeded(what, { name: "prefix_defaults_max", value: prefixDefaultsMax }, hint);
  if (streamBytes >= catalogueMaxBytes)
    throw limitExceeded(what, { name: "catalogue_max_bytes", value: catalogueMaxBytes }, hint);
}
