/**
 * Creates the target of a copy, or checks that an existing stream can continue it.
 * @module
 */
import { present } from "../../base/assert.ts";
import { sameBytes } from "../../base/bytes.ts";
import type { Semaphore } from "../../base/semaphore.ts";
import { settingName } from "../../model/setting-name.ts";
import { builtInSettings, type StreamSettings, settingRows } from "../../model/stream-settings.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { givenSettings, settingsMessage } from "../../wire/settings.ts";
import { microsOf } from "../../wire/timestamp.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { fenceOf, originInFence, originOf } from "./fence.ts";
import { readRecords } from "./records.ts";
import { hasReason, type Side } from "./side.ts";

export interface CopyContext {
  readonly source: Side;
  readonly target: Side;
  readonly follows: boolean;
  readonly releases: boolean;
  /** Limits how many large streams are copied at once. */
  readonly largeStreams: Semaphore;
  /** Totals of this run. */
  readonly copied: { records: number; bytes: number };
  /** Reports that a copy differs from its source. */
  differs(name: string, how: string): void;
}

const deleteSteps =
  'any records that only the target has, with "tailrace streams fork". Then delete its stream, and copy it again';
export const deleteHint = `Save ${deleteSteps}`;
const noBytes = new Uint8Array(0);
/** The settings that delete or reject records. */
const comparedSettings = ["retentionAgeS", "retentionBytes", "idleTtlS", "expiresAt", "contentType"] as const;

/** Returns the fenced target. Undefined if an earlier run has completed and released it. */
export async function openTarget(context: CopyContext, source: Stream): Promise<Stream | undefined> {
  const target = (await findTarget(context.target, source.name)) ?? (await createTarget(context, source));
  checkDistinct(source, target);
  if (target.fence.length > 0) checkOrigin(source, target);
  else if (target.highWatermark > target.logStart) {
    if (context.releases && (await hasAllOf(context, source, target))) return undefined;
    const inUse = "If it was released and is in use, keep it, and stop copying it";
    throw new CommandError(
      `the target has records, and is not a fenced copy. ${inUse}. Otherwise, save ${deleteSteps}.`,
    );
  } else if (target.logStart !== source.logStart) {
    throw new CommandError(
      `the target begins at offset ${target.logStart}, the source at ${source.logStart}. ${deleteHint}.`,
    );
  }
  compareSettings(context, source, target);

  // A follower must not read an idle stream. Its records are compared when it has new ones.
  const isIdle = context.follows && source.highWatermark <= target.highWatermark;
  if (!isIdle && !(await agreeBefore(context, source, target, target.highWatermark)))
    throw otherHistory(target.highWatermark);
  const fence = fenceOf(originOf(source));
  if (sameBytes(target.fence, fence)) return target;
  const nextOffset = await setFence(context.target, target, fence);
  if (target.fence.length === 0 && nextOffset !== target.highWatermark) {
    await setFence(context.target, target, noBytes);
    throw new CommandError(`another writer has appended to the target. Stop it. ${deleteHint}.`);
  }
  return { ...target, fence };
}

/** Returns the stream's next offset. */
export async function setFence(
  side: Side,
  { name, id }: Pick<Stream, "name" | "id">,
  token: Uint8Array,
): Promise<bigint> {
  return (await side.call(({ log }, options) => log.fence({ stream: name, streamId: id, token }, options))).nextOffset;
}

/** Undefined if there is no such stream. */
export async function findTarget(side: Side, name: string): Promise<Stream | undefined> {
  try {
    const stream = await side.describe(name);
    // A lagging node may know neither the fence nor the records.
    return stream.fence.length > 0 || stream.highWatermark > stream.logStart ? stream : await side.describeLatest(name);
  } catch (error) {
    if (hasReason(error, "STREAM_NOT_FOUND")) return undefined;
    throw error;
  }
}

async function createTarget({ target: side }: CopyContext, source: Stream): Promise<Stream> {
  const { name, logStart: startOffset } = source;
  const settings = settingsOfCopy(source);
  for (;;) {
    try {
      const request = { name, settings: settingsMessage(settings), startOffset };
      const { stream } = await side.call(({ streams }, options) => streams.createStream(request, options));
      const target = present(stream, "the response has the stream");
      if (target.highWatermark > 0n || startOffset === 0n) return target;
      // Without the permission, the empty stream stays, and the next run reports it.
      await side
        .call(({ streams }, options) => streams.deleteStream({ name, streamId: target.id }, options))
        .catch(() => {});
      throw new CommandError(`the target is too old to begin a stream at offset ${startOffset}. Upgrade its nodes.`);
    } catch (error) {
      // A quota or a limit of the target forbids the value, so the target chooses its own.
      const field = hasReason(error, "INVALID_FIELD") ? error.failure.detail?.field : undefined;
      const rejected = settingRows.find((row) => row.field === field && row.name in settings)?.name;
      if (rejected === undefined) throw error;
      if (rejected === "expiresAt" && (settings.expiresAt ?? 0) <= Date.now() * 1000)
        throw new CommandError('its expiry time has passed. To keep it, restore it with "--no-lifetimes".');
      delete settings[rejected];
    }
  }
}

/** Has a value for each setting that could close or delete the copy, so that no default of the target applies. */
function settingsOfCopy(source: Stream): { -readonly [Name in keyof StreamSettings]?: StreamSettings[Name] } {
  const { replicationFactor: _, localRetentionAgeS: __, localRetentionBytes: ___, ...settings } = settingsIn(source);
  // The pause keeps these records at the source. The copy would delete them at once.
  const isOverdue =
    source.retentionPaused && (source.archive?.totalBytes ?? source.storedBytes) > settings.retentionBytes;
  // A writer timeout would close a copy that waits for records.
  return { ...settings, writerTimeoutS: 0, retentionBytes: isOverdue ? 0 : settings.retentionBytes };
}

function settingsIn({ settings }: Stream): StreamSettings {
  return { ...builtInSettings, ...givenSettings(settings) };
}

function compareSettings({ differs }: CopyContext, source: Stream, target: Stream): void {
  const [wanted, found] = [settingsIn(source), settingsIn(target)];
  const others = comparedSettings.filter((name) => wanted[name] !== found[name]).map(settingName);
  if (target.keptUntil && !found.idleTtlS && !found.expiresAt) others.push("lifetime");
  if (others.length > 0) differs(source.name, `has another ${others.join(", ")}. See "tailrace streams describe"`);
}

/** A restored stream has the id and the creation time of its original, but a newer branch. */
function checkDistinct(source: Stream, target: Stream): void {
  if (sameBytes(fenceOf(originOf(source)), fenceOf(originOf(target)))) {
    const hint = 'To copy a stream under another name, use "tailrace streams fork"';
    throw new CommandError(`--from and --server lead to the same cluster. ${hint}.`, exitCodes.usage);
  }
  if (originInFence(source)?.stream === originOf(target).stream)
    throw new CommandError("the source is itself a copy of the target. Use a pattern that excludes it.");
}

function checkOrigin(source: Stream, target: Stream): void {
  const origin = originInFence(target);
  if (origin === undefined) throw new CommandError(`another writer has fenced the target. ${deleteHint}.`);
  if (origin.stream !== originOf(source).stream) {
    const why = "the source was deleted and created again, or the target is a copy from another cluster";
    throw new CommandError(`${why}. ${deleteHint}.`);
  }
  const newer = source.branches.filter(({ time }) => time && microsOf(time) > origin.branchedMicros);
  if (newer.some(({ offset }) => offset < target.highWatermark)) throw otherHistory(target.highWatermark);
}

export function otherHistory(targetEnd: bigint): CommandError {
  const why = `the source has lost or replaced records that the copy has, below offset ${targetEnd}`;
  return new CommandError(`${why}. ${deleteHint}.`);
}

async function hasAllOf(context: CopyContext, source: Stream, target: Stream): Promise<boolean> {
  const spans = target.logStart <= source.logStart && target.highWatermark >= source.highWatermark;
  const hasSnapshot = (target.snapshot?.offset ?? 0n) >= (source.snapshot?.offset ?? 0n);
  if (!spans || !hasSnapshot || (source.closed && !target.closed)) return false;
  return await agreeBefore(context, source, target, source.highWatermark);
}

/** Compares the record before an offset, unless it is trimmed. This detects a loss that has left no branch. */
async function agreeBefore(context: CopyContext, source: Stream, target: Stream, end: bigint): Promise<boolean> {
  if (end > source.highWatermark) return false;
  if (end <= source.logStart || end <= target.logStart) return true;
  const range = { start: end - 1n, end, digest: noBytes };
  const [original, copy] = await Promise.all([
    readRecords(context.source, source, range),
    readRecords(context.target, target, range),
  ]);
  // Without a fence, only the time tells a copied record from another writer's record with the same value.
  return sameBytes(copy.stored, original.timed) || (target.fence.length > 0 && sameBytes(copy.stored, original.stored));
}
