/**
 * Builds the stream descriptions that GetStream returns. A node without a copy of the stream asks a node that has a
 * copy.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { builtInSettings } from "../stream/settings.ts";
import { streamReplaced } from "../stream/stream-errors.ts";
import type { Stream, StreamDescription } from "../stream/types.ts";
import { branchMessage } from "../wire/branch.ts";
import { closedFields } from "../wire/close-reason.ts";
import {
  GetStreamRequestSchema,
  GetStreamResponseSchema,
  type Stream as StreamMessage,
  StreamSchema,
  StreamService,
  StreamState,
} from "../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { givenSettings, settingsMessage } from "../wire/settings.ts";
import { snapshotMessage } from "../wire/snapshot.ts";
import { fromMicros } from "../wire/timestamp.ts";
import { pathOf } from "./peers.ts";
import { behindCatalogue, nodeLags } from "./rejections.ts";
import type { ServedStream, StreamRequest } from "./served-stream.ts";

/** Asks for a description with a preview. The node that describes the stream reads it, so no batch is forwarded. */
export interface Preview {
  readonly maxBytes: number;
  read(stream: Stream, offset: number): Promise<Uint8Array | undefined>;
}

/** Describes a stream at a node that has a copy, preferably at this node. */
export function describe(stream: ServedStream, preview?: Preview): Promise<StreamMessage> {
  return stream.atHolder(describeRequest(stream, () => stream.seenOffset ?? 0, preview));
}

/** Like `describe`, and says whether the describing node is stale. */
export function describeWithStaleness(
  stream: ServedStream,
  preview?: Preview,
): Promise<{ described: StreamMessage; isStale: boolean }> {
  const { verb, here, there } = describeRequest(stream, () => stream.seenOffset ?? 0, preview);
  const answer = (response: Uint8Array) => ({
    described: there.answer(response),
    isStale: fromBinary(GetStreamResponseSchema, response).stale === true,
  });
  return stream.atHolder({
    verb,
    here: async (found) => ({ described: await here(found), isStale: stream.isStale?.() === true }),
    there: { ...there, answer },
  });
}

export function describeAtLeader(stream: ServedStream): Promise<StreamMessage> {
  return stream.atLeader({ ...describeRequest(stream, () => 0), repeats: true, isRead: true });
}

/** @param minEnd Returns the end that a copy must have reached. It drops if the stream loses records. */
function describeRequest(
  { name, id, isDeleting }: ServedStream,
  minEnd: () => number,
  preview?: Preview,
): StreamRequest<StreamMessage> {
  const minEndBefore = minEnd();
  const checkedEnd = (found: StreamMessage) => {
    const atLeast = Math.min(minEndBefore, minEnd());
    const ends = { logStart: Number(found.logStart), nextOffset: Number(found.highWatermark) };
    // rule describe-no-earlier-end: this node has reported more, so the next copy must be asked
    if (ends.nextOffset < atLeast) throw nodeLags(name, atLeast, ends);
    return isDeleting ? { ...found, state: StreamState.DELETING } : found;
  };
  return {
    verb: "describe stream",
    here: async (found) => {
      const described = checkedEnd(streamMessage(await found.describe()));
      if (preview === undefined || described.highWatermark <= described.logStart) return described;
      return { ...described, preview: await preview.read(found, Number(described.highWatermark) - 1) };
    },
    there: {
      path: pathOf(StreamService.method.getStream),
      message: () =>
        toBinary(
          GetStreamRequestSchema,
          create(GetStreamRequestSchema, { name, previewBytes: preview?.maxBytes ?? 0 }),
        ),
      answer: (response) => checkedEnd(checkedId(fromBinary(GetStreamResponseSchema, response).stream, name, id)),
    },
  };
}

export function settingsIn({ settings, settingsVersion }: StreamMessage): VersionedSettings {
  const version = toPosition(settingsVersion, "settings_version");
  return { ...builtInSettings, ...givenSettings(settings), version };
}

/**
 * GetStream finds a stream by name only. Ids increase, so a node that returns a lower id doesn't know the requested
 * stream yet.
 */
function checkedId(found: StreamMessage | undefined, name: string, id: number): StreamMessage {
  const foundId = toPosition(found?.id ?? 0n, "id");
  if (found === undefined || foundId < id) throw behindCatalogue(name);
  if (foundId > id) throw streamReplaced(name, id, foundId);
  return found;
}

const states = {
  normal: StreamState.UNSPECIFIED,
  read_only: StreamState.READ_ONLY,
  deleting: StreamState.DELETING,
};

export function streamMessage(stream: StreamDescription): StreamMessage {
  const { firstAppendTimeMicros: first, lastAppendTimeMicros: last, settings, archive } = stream;
  return create(StreamSchema, {
    name: stream.name,
    id: fromPosition(stream.id),
    created: fromMicros(stream.createdMicros),
    settings: settingsMessage(settings),
    settingsVersion: fromPosition(settings.version),
    logStart: fromPosition(stream.logStart),
    highWatermark: fromPosition(stream.highWatermark),
    firstAppendTime: first === undefined ? undefined : fromMicros(first),
    lastAppendTime: last === undefined ? undefined : fromMicros(last),
    storedBytes: fromPosition(stream.storedBytes),
    digest: stream.digest,
    nextIndex: fromPosition(stream.nextIndex),
    state: states[stream.state],
    fence: stream.fence,
    ...closedFields(stream.closeReason),
    keptUntil: stream.keptUntilMicros === undefined ? undefined : fromMicros(stream.keptUntilMicros),
    branches: stream.branches?.map(branchMessage) ?? [],
    retentionPaused: stream.isRetentionPaused,
    snapshot: stream.snapshot && snapshotMessage(stream.snapshot),
    archive: archive && {
      bytes: fromPosition(archive.bytes),
      endOffset: fromPosition(archive.endOffset),
      localStart: fromPosition(archive.localStart),
      startIndex: fromPosition(archive.startIndex),
      totalBytes: fromPosition(archive.totalBytes),
    },
  });
}
