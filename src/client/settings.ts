/**
 * The settings and state of a stream, as applications see them.
 * @module
 */

import type { CloseReason } from "../model/close-reason.ts";
import { toCloseReason } from "../wire/close-reason.ts";
import type { Stream } from "../wire/gen/tailrace/v1/stream_pb.ts";
import type { NewStreamSettings } from "./append/append.ts";
import { checkWhole, timestampOf } from "./common/arguments.ts";
import { dateOf } from "./read/stored-record.ts";

/**
 * Settings that a stream gets if this client creates it. They don't change an existing stream. Durations are rounded up
 * to whole seconds.
 */
export interface StreamOptions {
  /** Media type of the values. A stream of `application/json` accepts only valid JSON. */
  readonly contentType?: string | undefined;
  /** The stream is deleted at this time. */
  readonly expiresAt?: Date | undefined;
  /** The stream is deleted after this time without an append or a read. */
  readonly idleTtlMs?: number | undefined;
  /** The stream is closed as abandoned after this time without a sign of its writer. `writable()` sends such signs. */
  readonly writerTimeoutMs?: number | undefined;
  /** Segments are deleted when their newest record has this age. */
  readonly retentionAgeMs?: number | undefined;
  /** Older segments are deleted as long as this many bytes are left. */
  readonly retentionBytes?: number | undefined;
  /** Segments move to the cluster's archive when their newest record has this age. */
  readonly localRetentionAgeMs?: number | undefined;
  /** Older segments move to the cluster's archive as long as this many bytes are left on the nodes' disks. */
  readonly localRetentionBytes?: number | undefined;
  /** Age at which a new segment begins. */
  readonly segmentMaxAgeMs?: number | undefined;
  /** Size at which a new segment begins. */
  readonly segmentMaxBytes?: number | undefined;
  readonly recordMaxBytes?: number | undefined;
  readonly batchMaxBytes?: number | undefined;
  /** Number of replicas. */
  readonly replicationFactor?: number | undefined;
}

/** The state of a stream. */
export interface StreamDescription {
  /** Distinguishes the stream from a later one with the same name. */
  readonly streamId: bigint;
  readonly created: Date;
  /** Offset of the first record that was not trimmed. */
  readonly startOffset: number;
  /** The offset that follows the last record. */
  readonly nextOffset: number;
  /** Bytes on a node's disk. */
  readonly storedBytes: number;
  /**
   * Absent if the stream was never archived. Some of the archive's `bytes` may be on the disks too; `totalBytes` is the
   * size of the whole stream.
   */
  readonly archive?: { readonly bytes: number; readonly totalBytes: number };
  /** Absent if the stream has none. It stands for the records below `offset`. */
  readonly snapshot?: { readonly offset: number; readonly sizeBytes: number; readonly saved: Date };
  readonly closed: boolean;
  /** Absent while the stream is open. */
  readonly closeReason?: CloseReason;
  /** The stream doesn't expire before this time. Undefined if it has no lifetime. */
  readonly keptUntil: Date | undefined;
  /** Where a repair, a restore or a recovery may have lost records, oldest first. Absent if there is no such place. */
  readonly branches?: readonly { readonly offset: number; readonly time: Date }[];
  /** Set from a branch until an operator resumes retention and expiry. */
  readonly retentionPaused?: true;
  /** Settings that are off, or that follow the node's, are absent. */
  readonly settings: StreamOptions;
}

/** The numeric options, each with its field in the API, and the size of that field's unit. */
const numbers = [
  ["idleTtlMs", "idleTtlS", 1_000],
  ["writerTimeoutMs", "writerTimeoutS", 1_000],
  ["retentionAgeMs", "retentionAgeS", 1_000],
  ["localRetentionAgeMs", "localRetentionAgeS", 1_000],
  ["localRetentionBytes", "localRetentionBytes", 1],
  ["segmentMaxAgeMs", "segmentMaxAgeS", 1_000],
  ...(["retentionBytes", "segmentMaxBytes", "recordMaxBytes", "batchMaxBytes", "replicationFactor"] as const).map(
    (name) => [name, name, 1] as const,
  ),
] as const;

/** Undefined if no option is set. @throws {RangeError} */
export function settingsOf(options: StreamOptions): NewStreamSettings | undefined {
  const { contentType, expiresAt } = options;
  const settings: NewStreamSettings = {};
  if (contentType !== undefined) settings.contentType = contentType;
  if (expiresAt !== undefined) settings.expiresAt = timestampOf(expiresAt, "expiresAt");
  for (const [option, field, unit] of numbers) {
    const value = options[option];
    if (value === undefined) continue;
    checkWhole(value, option);
    settings[field] = BigInt(Math.ceil(value / unit));
  }
  return Object.keys(settings).length === 0 ? undefined : settings;
}

export function descriptionOf({
  id,
  settings,
  closed,
  keptUntil,
  archive,
  snapshot,
  branches,
  retentionPaused,
  ...stream
}: Stream): StreamDescription {
  const options: { -readonly [Name in keyof StreamOptions]: StreamOptions[Name] } = {};
  if (settings?.contentType) options.contentType = settings.contentType;
  if (settings?.expiresAt) options.expiresAt = dateOf(settings.expiresAt);
  for (const [option, field, unit] of numbers) if (settings?.[field]) options[option] = Number(settings[field]) * unit;
  return {
    streamId: id,
    created: dateOf(stream.created),
    startOffset: Number(stream.logStart),
    nextOffset: Number(stream.highWatermark),
    storedBytes: Number(stream.storedBytes),
    ...(archive && { archive: { bytes: Number(archive.bytes), totalBytes: Number(archive.totalBytes) } }),
    ...(snapshot && {
      snapshot: {
        offset: Number(snapshot.offset),
        sizeBytes: Number(snapshot.sizeBytes),
        saved: dateOf(snapshot.saved),
      },
    }),
    closed,
    ...(closed && { closeReason: toCloseReason(stream.closeReason) }),
    keptUntil: keptUntil && dateOf(keptUntil),
    ...(branches.length > 0 && {
      branches: branches.map(({ offset, time }) => ({ offset: Number(offset), time: dateOf(time) })),
    }),
    ...(retentionPaused && { retentionPaused }),
    settings: options,
  };
}
