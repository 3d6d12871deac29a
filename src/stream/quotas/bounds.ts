/**
 * The bounds that quotas put on a stream's lifetime and retention. A caller who asks for more gets an error. A value
 * that is unset, a default or inherited is lowered to the bound. Settings whose cost no quota counts keep their defaults.
 * @module
 */

import { invalidField, TailraceError } from "../../model/errors.ts";
import { type Lifetime, lifetimeOf } from "../../model/lifetime.ts";
import { type Quota, quotaPattern } from "../../model/quota.ts";
import { settingName } from "../../model/setting-name.ts";
import { builtInSettings, type StreamSettings, settingRows, streamSettings } from "../../model/stream-settings.ts";

/** A caller may compute the latest allowed time with a clock that is this far ahead. */
const callerAheadMaxS = 5;
/** Trims and retention free whole segments, so a quota must have room for several. */
const segmentsPerQuota = 8;
/** A quota counts neither replicas, nor archived bytes, nor files. */
const fixed = ["replicationFactor", "localRetentionAgeS", "localRetentionBytes", "segmentMaxAgeS"] as const;
const chosen = new Set<keyof StreamSettings>([...fixed, "retentionAgeS", "retentionBytes", "segmentMaxBytes"]);

export class QuotaBounds {
  readonly #quotas: readonly Quota[];
  readonly #nowMicros: number | undefined;
  readonly #defaults: StreamSettings;

  /**
   * @param quotas Those of one stream.
   * @param nowMicros Undefined while the voters don't agree on the time.
   * @param defaults Those of the stream's prefix and of the node.
   */
  constructor(quotas: readonly Quota[], nowMicros: number | undefined, defaults = builtInSettings) {
    this.#defaults = defaults;
    this.#quotas = quotas;
    this.#nowMicros = nowMicros;
  }

  /** The lowest limit on bytes, or infinity. */
  get maxBytes(): number {
    return Math.min(...this.#quotas.map(({ maxBytes }) => maxBytes || Number.POSITIVE_INFINITY));
  }

  /** Checks the settings that a creator has given. @throws {TailraceError} `invalid_field` */
  checkCreation(given: Partial<StreamSettings>): void {
    const { expiresAt = 0, idleTtlS, retentionAgeS, retentionBytes, segmentMaxBytes = 0 } = given;
    this.#check("expiresAt", (expiresAt - (this.#nowMicros ?? expiresAt)) / 1e6 - callerAheadMaxS, "maxLifetimeS");
    this.#check("idleTtlS", idleTtlS, "maxLifetimeS");
    this.#check("retentionAgeS", retentionAgeS, "maxRetentionAgeS");
    this.#check("retentionBytes", retentionBytes, "maxRetentionBytes");
    this.#checkSegment(segmentMaxBytes);
    for (const name of fixed) this.#checkFixed(name, given[name]);
  }

  /** A stream that is older than its quota may keep its values. @throws {TailraceError} `invalid_field` */
  checkChange(before: StreamSettings, after: StreamSettings): void {
    const changed = (name: "retentionAgeS" | "retentionBytes") =>
      after[name] === before[name] ? undefined : after[name] || Number.POSITIVE_INFINITY;
    this.#check("retentionAgeS", changed("retentionAgeS"), "maxRetentionAgeS");
    this.#check("retentionBytes", changed("retentionBytes"), "maxRetentionBytes");
    if (after.segmentMaxBytes !== before.segmentMaxBytes) this.#checkSegment(after.segmentMaxBytes);
    for (const name of fixed) if (after[name] !== before[name]) this.#checkFixed(name, after[name]);
  }

  /** The settings of a new stream. @param given Those that its creator has chosen. */
  settings(settings: StreamSettings, given: Partial<StreamSettings>): StreamSettings {
    if (this.#quotas.length === 0) return settings;
    let { retentionAgeS, retentionBytes, segmentMaxBytes } = settings;
    for (const quota of this.#quotas) {
      retentionAgeS = lower(retentionAgeS, quota.maxRetentionAgeS);
      retentionBytes = lower(retentionBytes, quota.maxRetentionBytes);
      segmentMaxBytes = lower(segmentMaxBytes, segmentBytesFor(lower(quota.maxBytes, quota.maxRetentionBytes)));
    }
    const defaults = Object.fromEntries(fixed.map((name) => [name, given[name] ?? this.#defaults[name]]));
    return {
      ...settings,
      ...defaults,
      retentionAgeS,
      retentionBytes,
      segmentMaxBytes: given.segmentMaxBytes ?? segmentMaxBytes,
    };
  }

  /** Whether a repeated creation matches a stream. The quota may have changed since it chose settings for it. */
  explains(found: StreamSettings, asked: StreamSettings, given: Partial<StreamSettings>): boolean {
    const isChosen = (name: keyof StreamSettings) => this.#quotas.length > 0 && chosen.has(name) && !given[name];
    return settingRows.every(({ name }) => found[name] === asked[name] || isChosen(name));
  }

  /**
   * The lifetime of a new stream. The bound is not a setting, so a repeated creation finds equal settings.
   * @throws {TailraceError} `not_ready`
   */
  lifetime(name: string, settings: StreamSettings): Lifetime | undefined {
    const nowMicros = this.#nowMicros;
    const maxS = this.#quotas.map(({ maxLifetimeS }) => maxLifetimeS).reduce(lower, 0);
    if (maxS === 0) return lifetimeOf(settings, nowMicros);
    if (nowMicros === undefined) {
      const why = "a quota limits its lifetime, and the voters don't agree on the time";
      const words = { what: `Cannot create stream "${name}"`, why, todo: "Try again, or check the nodes' clocks" };
      throw new TailraceError("not_ready", words, { stream: name, retryAfterMs: 200, fate: "nothing_written" });
    }
    return lifetimeOf({ ...settings, expiresAt: lower(settings.expiresAt, nowMicros + maxS * 1e6) }, nowMicros);
  }

  #checkFixed(name: (typeof fixed)[number], value: number | undefined): void {
    const [quota] = this.#quotas;
    if (quota === undefined || value === undefined || value === this.#defaults[name]) return;
    const why = `the quota "${quotaPattern(quota)}" doesn't let a stream differ from the default in this setting`;
    const todo = "Omit the setting, or ask an administrator to change the defaults of the prefix";
    throw invalidField(`settings.${settingName(name)}`, why, todo);
  }

  /** Retention keeps the active segment. Its age needs no check, because the retention age limits it. */
  #checkSegment(bytes: number): void {
    for (const { prefix, maxRetentionBytes } of this.#quotas) {
      const maxBytes = segmentBytesFor(maxRetentionBytes);
      if (maxBytes === 0 || bytes <= maxBytes) continue;
      const why = `it exceeds the quota "${quotaPattern({ prefix })}", whose max_retention_bytes allows segments of ${maxBytes} bytes`;
      throw invalidField("settings.segment_max_bytes", why, "Use a value within the quota, or omit the setting");
    }
  }

  #check(setting: keyof StreamSettings, value: number | undefined, limit: Exclude<keyof Quota, "prefix">): void {
    const exceeded = this.#quotas.filter((quota) => quota[limit] > 0 && (value ?? 0) > quota[limit]);
    const [quota] = exceeded.sort((a, b) => a[limit] - b[limit]);
    if (quota === undefined) return;
    const why = `it exceeds the quota "${quotaPattern(quota)}", whose ${settingName(limit)} is ${quota[limit]}`;
    throw invalidField(`settings.${settingName(setting)}`, why, "Use a value within the quota, or omit the setting");
  }
}

/** A stream must be able to outgrow its retention by whole segments. @throws {TailraceError} `invalid_field` */
export function checkRoomForRetention({ maxBytes, maxRetentionBytes }: Quota): void {
  const neededBytes = maxRetentionBytes + 2 * segmentBytesFor(maxRetentionBytes);
  if (maxBytes === 0 || maxBytes >= neededBytes) return;
  const why = "a stream would fill max_bytes before its retention frees anything";
  throw invalidField("quota.max_retention_bytes", why, `Lower it, or raise max_bytes to at least ${neededBytes}`);
}

/** The segment size that suits a limit, where 0 means none. */
function segmentBytesFor(limitBytes: number): number {
  return limitBytes && Math.max(Math.ceil(limitBytes / segmentsPerQuota), streamSettings.segmentMaxBytes.min);
}

/** The stricter of two limits, where 0 means none. */
function lower(one: number, other: number): number {
  return Math.min(one || other, other || one);
}
