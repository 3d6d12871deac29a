import type { PrefixDefaults, StreamSettings } from "./stream-settings.ts";

/** The settings that a new stream gets from its prefixes and its creator. The node's defaults supply the rest. */
export function withDefaults(
  defaults: PrefixDefaults,
  name: string,
  given: Partial<StreamSettings>,
): Partial<StreamSettings> {
  let settings: Partial<StreamSettings> = {};
  for (let length = 0; defaults.size > 0 && length <= name.length; length++) {
    const ofPrefix = defaults.get(name.slice(0, length));
    if (ofPrefix !== undefined) settings = overlaid(settings, ofPrefix);
  }
  return overlaid(settings, given);
}

/** A lifetime replaces a lifetime of the other kind, too. Otherwise a default could end a stream before its creator meant. */
export function overlaid(below: Partial<StreamSettings>, above: Partial<StreamSettings>): Partial<StreamSettings> {
  const given = Object.fromEntries(Object.entries(above).filter(([, value]) => value !== undefined));
  const hasLifetime = above.expiresAt !== undefined || above.idleTtlS !== undefined;
  return { ...below, ...(hasLifetime ? { expiresAt: 0, idleTtlS: 0 } : {}), ...given };
}
