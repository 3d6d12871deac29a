/**
 * The operation ForkStream. `model/fork.ts` describes its steps.
 * - The copy holds one batch at a time, within the node's memory for responses. It counts against the client's limit on
 *   appended bytes.
 * - If the call ends early, or fails for a reason that a retry can overcome, the draft remains until it expires. The
 *   same request then continues the copy. After any other failure, the draft is deleted at once.
 * @module
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { present } from "../../../base/assert.ts";
import { joinBytes } from "../../../base/bytes.ts";
import { sleep } from "../../../base/sleep.ts";
import { mediaTypeOf } from "../../../model/content-type.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { ancestorsOf, copyEndOf, type Fork } from "../../../model/fork.ts";
import type { Limits } from "../../../model/limits.ts";
import { recordsWithin, sliceRecords } from "../../../model/records.ts";
import { checkNoSecret, isSystemName } from "../../../model/stream-name.ts";
import type { StreamSettings } from "../../../model/stream-settings.ts";
import { overlaid } from "../../../model/with-defaults.ts";
import { describeAtLeader, settingsIn } from "../../../routing/describe.ts";
import { itself } from "../../../routing/peers.ts";
import { createdButUndescribed } from "../../../routing/rejections.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import { checkNotDeleting } from "../../../routing/served-stream.ts";
import { checkedRecords } from "../../../stream/append-records.ts";
import { fillSettings, limitsOf } from "../../../stream/settings.ts";
import { nameReserved, streamExists, streamNotFound, systemStream } from "../../../stream/stream-errors.ts";
import type { NewDraft } from "../../../stream/types.ts";
import { AppendToForkRequestSchema, SetForkSnapshotRequestSchema } from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { RecordsSchema } from "../../../wire/gen/tailrace/v1/record_pb.ts";
import {
  ForkOriginSchema,
  type ForkStreamRequest,
  type ForkStreamResponse,
  ForkStreamResponseSchema,
  type Stream as StreamMessage,
  StreamSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, optionalPosition, toPosition } from "../../../wire/position.ts";
import { givenSettings } from "../../../wire/settings.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { asUse } from "./as-use.ts";
import { checkInheritance, inheritedSnapshot } from "./fork-snapshot.ts";
import { appendToFork, setForkSnapshot } from "./fork-steps.ts";
import { readAnyBatch } from "./read-memory.ts";

/** Soft limit on one read of the source. */
const copyMaxBytes = 1 << 20;

interface ForkCommand {
  readonly name: string;
  readonly source: string;
  readonly sourceId: number | undefined;
  readonly endOffset: number | undefined;
  readonly partialBytes: number;
  readonly settings: Partial<StreamSettings>;
}

export async function forkStream(api: ApiContext, request: ForkStreamRequest, call: Call): Promise<ForkStreamResponse> {
  const command = commandOf(request);
  const { name } = command;
  const streams = openStreams(api);
  const { forks } = streams;
  await call.race(streams.caughtUp(call, name));
  const id = forks.holderOf(name) ?? (await call.race(forks.begin(await planDraft(api, command, call), call)));
  // The caller may lack `view`, so the node describes the fork on its own behalf.
  const stream = await call.race(forks.find(name, id, { ...itself, remainingMs: call.remainingMs }));
  const fork = forks.originOf(id);
  if (fork === undefined) throw otherOrigin(name);
  const settings = fork.isDraft ? stream.settings : settingsIn(await describeLatest(stream, call));
  const conflict = conflictOf(command, fork, settings, api);
  if (conflict !== undefined) throw fork.isDraft ? nameReserved(name) : conflict;
  const created = fork.isDraft && (await complete(api, stream, fork, call));
  if (!created) api.audit.duplicate(call);
  const undescribed = (error: unknown) => Promise.reject(createdButUndescribed(name, error));
  const described = api.permissions.allows(call, "view", name)
    ? withOrigin(api, await describeLatest(stream, call).catch(undescribed), call)
    : create(StreamSchema, { name, id: fromPosition(id), settings: request.settings });
  return create(ForkStreamResponseSchema, { stream: described, created, endOffset: fromPosition(copyEndOf(fork)) });
}

/** Sets `forked_from`, unless that would reveal the name of a stream that the caller may not view. */
export function withOrigin(api: ApiContext, stream: StreamMessage, call: Call): StreamMessage {
  const fork = openStreams(api).forks.originOf(Number(stream.id));
  const source = fork?.ancestors[0];
  if (fork === undefined || source === undefined) return stream;
  if (!api.permissions.allows(call, "view", source)) return { ...stream, forkedFrom: undefined };
  const { sourceId, endOffset, partialBytes } = fork;
  const origin = { source, sourceId: fromPosition(sourceId), endOffset: fromPosition(endOffset), partialBytes };
  return { ...stream, forkedFrom: create(ForkOriginSchema, origin) };
}

function commandOf(request: ForkStreamRequest): ForkCommand {
  const { name, source, partialBytes } = request;
  if (isSystemName(name)) throw systemStream(name, "name", "created");
  if (isSystemName(source)) throw systemStream(source, "source", "forked");
  return {
    name,
    source,
    sourceId: optionalPosition(request.sourceId, "source_id"),
    endOffset: optionalPosition(request.endOffset, "end_offset"),
    partialBytes,
    settings: givenSettings(request.settings),
  };
}

/** Checks the request against the source, so that a rejected request changes nothing. */
async function planDraft(api: ApiContext, command: ForkCommand, call: Call): Promise<NewDraft> {
  const { name, partialBytes } = command;
  checkNoSecret(name, "name");
  const streams = openStreams(api);
  const source = await call.race(streams.find(command.source, command.sourceId, call));
  checkNotDeleting(source);
  const described = await asUse(source, describeLatest(source, call));
  // The source's writer doesn't write to the fork.
  const inherited = { ...settingsIn(described), writerTimeoutS: 0 };
  const bounds = streams.quotas.boundsOf(name);
  const settings = bounds.settings(settingsOver(inherited, command.settings, api.limits), command.settings);
  bounds.checkCreation(command.settings);
  if (settings.contentType !== inherited.contentType) throw otherContentType(command, inherited);
  const logStart = toPosition(described.logStart, "log_start");
  const nextOffset = toPosition(described.highWatermark, "high_watermark");
  // A caller who may create a stream of a name could occupy that name anyway.
  const mayReserve = (ancestor: string) => api.permissions.allows(call, "create", ancestor);
  const fork = {
    ancestors: ancestorsOf(source.name, streams.forks.originOf(source.id), mayReserve),
    sourceId: source.id,
    startOffset: logStart,
    endOffset: command.endOffset ?? nextOffset,
    partialBytes,
    isAtEnd: command.endOffset === undefined,
    isDraft: true,
  };
  if (fork.endOffset < logStart || copyEndOf(fork) > nextOffset)
    throw outsideSource(source, fork, logStart, nextOffset);
  checkInheritance(described, fork, limitsOf(settings, api.limits).batchMaxBytes);
  if (partialBytes > 0) {
    const patienceMs = source.readPatienceMs(fork.endOffset);
    const partial = await readAnyBatch(api, call, () => readPartial(source, fork, call), patienceMs);
    checkedRecords(partial, { field: "partial_bytes" }, limitsOf(settings, api.limits), settings);
  }
  return { name, settings, fork };
}

async function describeLatest(stream: ServedStream, call: Call): Promise<StreamMessage> {
  await call.race(stream.confirm());
  return await call.race(describeAtLeader(stream));
}

/** A content type that differs only in case or in its parameters counts as the same. */
function settingsOver(base: StreamSettings, given: Partial<StreamSettings>, limits: Limits): StreamSettings {
  const settings = fillSettings(overlaid({}, given), base, limits);
  const isSameType = mediaTypeOf(settings.contentType) === mediaTypeOf(base.contentType);
  return isSameType ? { ...settings, contentType: base.contentType } : settings;
}

/** Undefined if the request describes this fork. The source may be gone, so only the given settings are compared. */
function conflictOf(command: ForkCommand, fork: Fork, has: StreamSettings, api: ApiContext): TailraceError | undefined {
  const { name, source, sourceId = fork.sourceId, endOffset, partialBytes } = command;
  const isSameSource = source === fork.ancestors[0] && sourceId === fork.sourceId;
  const isSameEnd = endOffset === undefined ? fork.isAtEnd : endOffset === fork.endOffset;
  if (!isSameSource || !isSameEnd || partialBytes !== fork.partialBytes) return otherOrigin(name);
  const asked = settingsOver(has, command.settings, api.limits);
  const isSame = openStreams(api).quotas.boundsOf(name).explains(has, asked, command.settings);
  return isSame ? undefined : streamExists(name, has, asked);
}

/** Fills a draft, and completes it. Resolves with false if another call has completed it. */
async function complete(api: ApiContext, draft: ServedStream, fork: Fork, call: Call): Promise<boolean> {
  const { forks } = openStreams(api);
  const { name, id } = draft;
  const isWhole = () => forks.originOf(id)?.isDraft === false;
  const release = draft.hold();
  try {
    await copy(api, draft, fork, call);
    call.authorize();
    const created = await call.race(forks.end({ name, id, isComplete: true }, call));
    if (!isWhole()) throw draftExpired(name);
    return created;
  } catch (error) {
    if (!(error instanceof TailraceError) || error.code === "unavailable") throw error;
    // The caller may have lost its permissions, so the node acts on its own behalf. If that fails, the draft expires.
    await call.race(forks.end({ name, id, isComplete: false }).catch(() => {}));
    if (isWhole()) return false;
    throw error.code === "not_found" && error.facts.stream === name ? draftExpired(name) : error;
  } finally {
    release();
  }
}

async function copy(api: ApiContext, draft: ServedStream, fork: Fork, call: Call): Promise<void> {
  const streams = openStreams(api);
  const source = await call.race(streams.find(present(fork.ancestors[0], "a fork has a source"), fork.sourceId, call));
  const limits = limitsOf(draft.settings, api.limits);
  source.use();
  const release = source.hold();
  try {
    for (let offset = fork.startOffset; offset < copyEndOf(fork);) {
      const range = { startOffset: offset, endOffset: fork.endOffset };
      const read = () =>
        range.startOffset < fork.endOffset ? readBatch(source, range, limits, call) : readPartial(source, fork, call);
      const records = await readAnyBatch(api, call, read, source.readPatienceMs(offset));
      api.responseMemory.correct(call, records.length);
      await withinRate(api, records.length, call);
      call.authorize();
      const request = { name: draft.name, streamId: fromPosition(draft.id), offset: fromPosition(offset), records };
      const { nextOffset } = await appendToFork(api, create(AppendToForkRequestSchema, request), call);
      offset = toPosition(nextOffset, "next_offset");
    }
    const described = await describeLatest(source, call);
    const snapshot = await inheritedSnapshot(api, { source, described, fork }, call);
    if (snapshot === undefined) return;
    api.responseMemory.correct(call, snapshot.value.length);
    await withinRate(api, snapshot.value.length, call);
    call.authorize();
    const request = {
      ...snapshot,
      name: draft.name,
      streamId: fromPosition(draft.id),
      offset: fromPosition(snapshot.offset),
    };
    await setForkSnapshot(api, create(SetForkSnapshotRequestSchema, request), call);
  } finally {
    release();
  }
}

/** The next records of the source, as the payload of one batch. */
async function readBatch(
  source: ServedStream,
  range: { readonly startOffset: number; readonly endOffset: number },
  { batchMaxBytes, batchMaxRecords: maxRecords }: Pick<Limits, "batchMaxBytes" | "batchMaxRecords">,
  call: Call,
): Promise<Uint8Array> {
  const read = { ...range, maxRecords, maxBytes: Math.min(batchMaxBytes, copyMaxBytes), controlBatches: false };
  let { batches } = await call.race(source.read(read));
  if (batches.length === 0) {
    // This node's copy of the source lags.
    await call.race(source.confirm());
    ({ batches } = await call.race(source.read(read)));
  }
  if (batches.length === 0) throw streamNotFound(source.name, "it has lost records that it had when the fork began");
  const payload = joinBytes(batches.map(({ batch, skip, take }) => sliceRecords(batch.payload, skip, take)));
  return payload.length <= batchMaxBytes ? payload : payload.subarray(0, recordsWithin(payload, batchMaxBytes).bytes);
}

/** The record at the fork's offset, with the beginning of its value, as the payload of a batch. */
async function readPartial(source: ServedStream, { endOffset, partialBytes }: Fork, call: Call): Promise<Uint8Array> {
  const range = { startOffset: endOffset, endOffset: endOffset + 1 };
  const payload = await readBatch(source, range, { batchMaxBytes: 1, batchMaxRecords: 1 }, call);
  const batch = fromBinary(RecordsSchema, payload);
  const record = present(batch.records[0], "a batch has a record");
  const { length } = record.value;
  if (partialBytes > length) {
    const why = `the value of the record at offset ${endOffset} has only ${length} bytes`;
    throw invalidField("partial_bytes", why, `Use at most ${length}`);
  }
  record.value = record.value.subarray(0, partialBytes);
  return toBinary(RecordsSchema, batch);
}

/** Waits until the client may append this many bytes. A rejection would only make the client start the call again. */
async function withinRate(api: ApiContext, bytes: number, call: Call): Promise<void> {
  for (;;) {
    try {
      api.clients.appending(call, bytes);
      return;
    } catch (error) {
      const waitMs = error instanceof TailraceError ? error.facts.retryAfterMs : undefined;
      if (waitMs === undefined) throw error;
      await call.race(sleep(api.clock, waitMs));
    }
  }
}

function draftExpired(name: string): TailraceError {
  const words = {
    what: `Cannot create stream "${name}"`,
    why: "the copy was discarded before it was complete",
    todo: "Try again. If that doesn't help, check that this node can reach a majority of the cluster's voters",
  };
  return new TailraceError("not_ready", words, { stream: name, retryAfterMs: 200 });
}

function otherOrigin(name: string): TailraceError {
  const words = {
    what: `Cannot create stream "${name}"`,
    why: "it exists, and was not forked from this source at this offset",
    todo: "Choose another name, or delete the stream first",
  };
  return new TailraceError("stream_exists", words, { stream: name });
}

function otherContentType({ name, source, settings }: ForkCommand, { contentType }: StreamSettings): TailraceError {
  const words = {
    what: `Cannot fork stream "${source}"`,
    why: `its content type is ${JSON.stringify(contentType)}, not ${JSON.stringify(settings.contentType)}`,
    todo: "Omit the content type: a fork has that of its source",
  };
  return new TailraceError("stream_exists", words, { stream: name, field: "settings.content_type" });
}

function outsideSource({ name }: ServedStream, fork: Fork, logStart: number, nextOffset: number): TailraceError {
  const place = fork.partialBytes > 0 ? "inside the record at" : "at";
  const words = {
    what: `Cannot fork stream "${name}" ${place} offset ${fork.endOffset}`,
    why: `the stream starts at offset ${logStart}, and the next offset is ${nextOffset}`,
    todo: "Use an offset in this range, or none to copy all records",
  };
  const reason = fork.endOffset < logStart ? "below_log_start" : "past_end";
  return new TailraceError(reason, words, { stream: name, logStart, nextOffset });
}
