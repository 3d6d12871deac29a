/**
 * The operations SetSnapshot and GetSnapshot.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { TailraceError } from "../../../model/errors.ts";
import { limitName } from "../../../model/limits.ts";
import { streamSettings } from "../../../model/stream-settings.ts";
import { describeAtLeader, describeWithStaleness } from "../../../routing/describe.ts";
import { forwarded, type ServedStream } from "../../../routing/served-stream.ts";
import { checkSetting } from "../../../stream/settings.ts";
import { checkSnapshotOffset, snapshotTooLarge, tooLargeHint } from "../../../stream/snapshots.ts";
import type { Stream } from "../../../stream/types.ts";
import { snapshotsFeature } from "../../../wire/features.ts";
import {
  type GetSnapshotRequest,
  type GetSnapshotResponse,
  GetSnapshotResponseSchema,
  type SetSnapshotRequest,
  type SetSnapshotResponse,
  SetSnapshotResponseSchema,
  StreamService,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import { snapshotMessage } from "../../../wire/snapshot.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams } from "../context.ts";
import { noDigest, previousDigestOf, proveHistory } from "../history.ts";
import { withStream } from "../stream-by-name.ts";
import { asUse } from "./as-use.ts";
import { countEncoded, encodingTurn, memoryPerByte } from "./encoding-memory.ts";
import { readWithinMemory } from "./read-memory.ts";
import { requestedStreamId } from "./requests.ts";

const otherHistoryHint = "Discard this state, build it again from the stream as it is now, and save that";

export async function setSnapshot(
  api: ApiContext,
  request: SetSnapshotRequest,
  call: Call,
): Promise<SetSnapshotResponse> {
  const { name, contentType, value } = request;
  const offset = toPosition(request.offset, "offset");
  const digest = previousDigestOf(request.previousDigest, true, "previous_digest") ?? noDigest;
  checkSetting({ field: "content_type", setting: streamSettings.contentType }, contentType, api.limits);
  if (value.length > api.limits.batchMaxBytes) throw snapshotTooLarge(name, api.limits.batchMaxBytes, value.length);
  api.clients.appending(call, value.length);
  const here = async (stream: Stream) => {
    if (digest.length > 0 || call.stamp !== undefined) await stream.confirm();
    if (digest.length > 0) {
      checkSnapshotOffset(stream, offset);
      await proveHistory(stream, offset, digest).catch((error: unknown) => {
        // Another caller may have saved and trimmed meanwhile.
        checkSnapshotOffset(stream, offset);
        throw error;
      });
    }
    // The offsets order all other snapshots, so those are never uploaded twice.
    const stamp = stream.snapshotPointer?.offset === offset ? call.stamp : undefined;
    openStreams(api).stamps.replace(stamp, stream, `${name} snapshot`);
    const saved = await stream.setSnapshot({ offset, contentType, value });
    return create(SetSnapshotResponseSchema, {
      streamId: fromPosition(stream.id),
      snapshot: snapshotMessage(saved),
      previousOffset: fromPosition(saved.previousOffset),
    });
  };
  const there = forwarded(StreamService.method.setSnapshot, request);
  const response = await withStream(api, { name, streamId: requestedStreamId(request) }, call, async (stream) => {
    const saving = stream.atLeader({ verb: "save a snapshot of stream", here, there, repeats: true });
    // The value stays in memory even if its caller leaves.
    call.body?.keepUntil(saving);
    const saved = await call.race(saving).finally(stream.hold());
    countEncoded(api, value.length);
    // This node's copy should have the snapshot for the caller's next read. If this wait fails, it is still saved.
    if (call.routing !== "forwarded") await call.race(stream.confirm()).catch(() => {});
    return saved;
  }).catch((error: unknown) => Promise.reject(withSaveHint(error)));
  if (api.permissions.allows(call, "view", name)) return response;
  return { ...response, previousOffset: 0n, snapshot: response.snapshot && { ...response.snapshot, saved: undefined } };
}

/** Replaces the hints that suit only reads and appends. A state can't be split, or attached to another history. */
export function withSaveHint(error: unknown): unknown {
  if (!(error instanceof TailraceError)) return error;
  const { reason, what, why, facts } = error;
  const hinted = (todo: string) => new TailraceError(reason, { what, why, todo }, facts);
  if (reason === "stream_replaced" || reason === "history_changed") return hinted(otherHistoryHint);
  return facts.limit?.name === limitName("requestMaxBytes") ? hinted(tooLargeHint) : error;
}

export async function getSnapshot(
  api: ApiContext,
  request: GetSnapshotRequest,
  call: Call,
): Promise<GetSnapshotResponse> {
  const load = async (stream: ServedStream) => {
    const first = await loadSnapshot(api, stream, request, call);
    return isTooOld(first, request) ? await loadSnapshot(api, stream, { ...request, linearizable: true }, call) : first;
  };
  const named = { name: request.name, streamId: requestedStreamId(request) };
  const response = await withStream(api, named, call, (stream) => asUse(stream, load(stream)));
  const bytes = response.value.length;
  countEncoded(api, bytes);
  api.metrics.read(call, 0, bytes);
  await encodingTurn(call, bytes);
  call.authorize();
  return response;
}

/** Asks for the pointer first. So the size is known, and no memory is reserved during a wait for a leader. */
async function loadSnapshot(
  api: ApiContext,
  stream: ServedStream,
  request: GetSnapshotRequest,
  call: Call,
): Promise<GetSnapshotResponse> {
  const mayHaveOlderNodes = !openCluster(api).features.isGuaranteed(snapshotsFeature);
  const none = mayHaveOlderNodes && (await call.race(describedWithoutSnapshot(stream, request)));
  if (none) return none;
  // The digest may wait for the archive. A node that has forwarded the call has no time for two such waits.
  const described = await call.race(ask(api, stream, { ...request, omitValue: true }, request.omitValue));
  const { snapshot } = described;
  if (snapshot === undefined || request.omitValue || isTooOld(described, request)) return described;
  return await readWithinMemory(api, call, {
    read: () => ask(api, stream, request, true),
    boundBytes: memoryPerByte * Number(snapshot.sizeBytes),
    bytesOf: ({ value }) => memoryPerByte * value.length,
    patienceMs: () => stream.readPatienceMs(Number(snapshot.offset) - 1),
  });
}

/** Answers by GetStream, because an older node lacks GetSnapshot. Undefined if the stream has a snapshot. */
async function describedWithoutSnapshot(
  stream: ServedStream,
  { linearizable }: GetSnapshotRequest,
): Promise<GetSnapshotResponse | undefined> {
  if (linearizable) await stream.confirm();
  const { described, isStale } = linearizable
    ? { described: await describeAtLeader(stream), isStale: false }
    : await describeWithStaleness(stream);
  const { id: streamId, logStart, highWatermark, snapshot } = described;
  if (snapshot !== undefined) return undefined;
  return create(GetSnapshotResponseSchema, { streamId, logStart, highWatermark, stale: isStale || undefined });
}

function isTooOld(
  { snapshot }: GetSnapshotResponse,
  { linearizable, atLeastOffset = 0n }: GetSnapshotRequest,
): boolean {
  return !linearizable && (snapshot?.offset ?? 0n) < atLeastOffset;
}

async function ask(
  api: ApiContext,
  stream: ServedStream,
  request: GetSnapshotRequest,
  needsDigest: boolean,
): Promise<GetSnapshotResponse> {
  const routed = {
    verb: "read the snapshot of stream",
    here: (local: Stream) => localSnapshot(api, local, request, needsDigest),
    there: forwarded(StreamService.method.getSnapshot, { ...request, atLeastOffset: undefined }),
  };
  // A snapshot takes no offset, so the end of another copy doesn't show whether it has the latest one.
  if (request.linearizable) return await stream.atLeader({ ...routed, repeats: true, isRead: true });
  const response = await stream.atHolder(routed);
  // The records of a closed stream are never stale, but its snapshot can be.
  return (stream.closed ? openStreams(api) : stream).isStale?.() ? { ...response, stale: true } : response;
}

async function localSnapshot(
  api: ApiContext,
  stream: Stream,
  request: GetSnapshotRequest,
  needsDigest: boolean,
): Promise<GetSnapshotResponse> {
  await (request.linearizable ? stream.confirm() : stream.ready());
  const known = request.omitValue ? stream.snapshotPointer : undefined;
  // A missing pointer may be due to corruption, which only a read reports.
  const whole = known ? undefined : await stream.readSnapshot();
  const pointer = known ?? whole;
  return create(GetSnapshotResponseSchema, {
    streamId: fromPosition(stream.id),
    logStart: fromPosition(stream.logStart),
    highWatermark: fromPosition(stream.highWatermark),
    ...(whole && !request.omitValue && { value: whole.value }),
    ...(pointer && {
      snapshot: snapshotMessage(pointer),
      contentType: pointer.contentType,
      digest: needsDigest ? (await api.history.check(stream, pointer.offset, noDigest)).digest : noDigest,
    }),
  });
}
