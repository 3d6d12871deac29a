/**
 * A PUT with `Stream-Forked-From`.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { jsonType, mediaTypeOf } from "../../../model/content-type.ts";
import { invalidField } from "../../../model/errors.ts";
import { ForkStreamRequestSchema } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import { settingsMessage } from "../../../wire/settings.ts";
import { type CreatedStream, type Creation, durableStreams } from "../../service/operations/durable-streams.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { decodedName } from "../paths.ts";
import type { WebRequest } from "../web-request.ts";
import { durableStreamsPrefix, wholeNumberIn } from "./headers.ts";
import { parseOffset } from "./offsets.ts";

/** Where a fork branches off. */
export interface ForkPoint {
  readonly source: string;
  /** Undefined for the source's end. */
  readonly offset: number | undefined;
  /** How far past `offset`: in messages for JSON, otherwise in bytes of the next record. */
  readonly subOffset: number;
}

/** Above the size of any record, and within the field `partial_bytes`. */
const subOffsetMax = 2 ** 32 - 1;

/** Undefined if the request asks for no fork. @throws {TailraceError} `invalid_field` */
export function forkPointIn(web: WebRequest): ForkPoint | undefined {
  const path = web.header("stream-forked-from");
  const offsetText = web.header("stream-fork-offset");
  const subOffset = wholeNumberIn(web, "Stream-Fork-Sub-Offset");
  if (path === undefined && offsetText === undefined && subOffset === undefined) return undefined;
  // The path may begin with the prefix at which the node is mounted.
  const at = path?.indexOf(durableStreamsPrefix) ?? -1;
  if (path === undefined || at < 0) {
    const why =
      path === undefined ? "it is missing" : `${JSON.stringify(path.slice(0, 80))} is not the path of a stream`;
    throw invalidField("Stream-Forked-From", why, `Name the source as ${durableStreamsPrefix}NAME`);
  }
  if (subOffset && (offsetText === undefined || subOffset > subOffsetMax)) {
    const why = offsetText === undefined ? "it counts from the end of the source" : `it is above ${subOffsetMax}`;
    throw invalidField("Stream-Fork-Sub-Offset", why, "Count from the Stream-Fork-Offset of the append to split");
  }
  const offset = offsetText === undefined ? undefined : parseOffset(offsetText, "Stream-Fork-Offset");
  return { source: decodedName(path.slice(at + durableStreamsPrefix.length)), offset, subOffset: subOffset ?? 0 };
}

export async function forkStream(
  api: FrontContext,
  call: HttpCall,
  { name, settings }: Creation,
  { source, offset, subOffset }: ForkPoint,
): Promise<CreatedStream> {
  let { contentType } = settings;
  if (subOffset > 0)
    contentType ??= (await api.pipeline.run(durableStreams.head, { name: source }, call)).settings.contentType;
  const [records, partialBytes] = mediaTypeOf(contentType ?? "") === jsonType ? [subOffset, 0] : [0, subOffset];
  const endOffset = offset === undefined ? undefined : fromPosition(offset) + fromPosition(records);
  const request = create(ForkStreamRequestSchema, {
    name,
    source,
    endOffset,
    partialBytes,
    settings: settingsMessage(settings),
  });
  return await api.pipeline.run(durableStreams.fork, request, call);
}
