/**
 * The settings of a stream, shared by all layers.
 * @module
 */

/** All settings of a stream. Each name ends with its unit: `Bytes`, or `S` for seconds. Counts have no unit. */
export interface StreamSettings {
  /** Size at which a new segment starts: 1 MiB to 1 GiB. */
  readonly segmentMaxBytes: number;
  /** Age at which a new segment starts: 60 seconds to 366 days. */
  readonly segmentMaxAgeS: number;
  /** The oldest segments are deleted as long as at least this many bytes remain; 0: no limit. */
  readonly retentionBytes: number;
  /** A segment is deleted when its newest record is older than this; 0: no limit. */
  readonly retentionAgeS: number;
  /** Maximum size of a record; 0: the node's limit. */
  readonly recordMaxBytes: number;
  /** Maximum size of a batch's payload; 0: the node's limit. */
  readonly batchMaxBytes: number;
  /** Number of replicas; 0: three. A cluster with fewer voters uses all of them. */
  readonly replicationFactor: number;
}

export interface VersionedSettings extends StreamSettings {
  /** Starts at 1 when the stream is created, and increases with each change of the settings. */
  readonly version: number;
}

/** Fixed bounds, for those settings that don't depend on a node's limits. Retention can also be 0, for no limit. */
export const storageBounds = {
  segmentMaxBytes: { min: 1 << 20, max: 1 << 30 },
  segmentMaxAgeS: { min: 60, max: 366 * 24 * 60 * 60 },
  retentionBytes: { min: 1 << 20, max: 2 ** 50 },
  retentionAgeS: { min: 1, max: 100 * 366 * 24 * 60 * 60 },
} as const;

/** A setting's name as users see it: `segmentMaxBytes` is `segment_max_bytes`. */
export function settingName(setting: string): string {
  return setting.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}
