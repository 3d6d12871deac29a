/**
 * GET without `live`: the messages from an offset to the stream's end.
 *
 * The protocol allows partial responses, but with `live: false` its clients take the first response for the whole
 * stream. So a response continues over many reads, and holds one of them in memory at a time. Such a range is read
 * twice, first for its length: without one, a proxy that speaks HTTP/1.0 takes a broken connection for the body's end.
 * @module
 */
import { anyBytesType, mediaTypeOf } from "../../../model/content-type.ts";
import { TailraceError } from "../../../model/errors.ts";
import { nodeLags } from "../../forward/rejections.ts";
import { durableStreams, readerOutdated } from "../../service/operations/durable-streams.ts";
import { logService } from "../../service/operations/log-service.ts";
import type { ReadOutput } from "../../service/operations/read.ts";
import type { ReadQuery } from "../../service/operations/requests.ts";
import type { Outcome } from "../../service/pipeline.ts";
import { cacheBriefly, matchesTag } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { bodyOfSlices, jsonType } from "./messages.ts";
import { entityTag, headHeaders, type Reading, readQueryOf, startOffsetOf } from "./read.ts";
import { positionHeaders } from "./reply.ts";

/** Soft limit on a response. Clients hold a whole response in memory, and JavaScript's strings end at twice this size. */
const responseMaxBytes = 256 << 20;

const comma = 0x2c;

/** The records of a response. */
interface Range {
  readonly stream: string;
  readonly streamId: number;
  readonly found: ReadOutput["found"];
  readonly mediaType: string;
  readonly startOffset: number;
  readonly endOffset: number;
}

export async function catchUp(
  api: FrontContext,
  call: HttpCall,
  stream: string,
  { start, continues }: Reading,
): Promise<Outcome> {
  const { channel: exchange } = call;
  if (start.at === "latest") {
    const head = await api.pipeline.run(durableStreams.head, { name: stream, isUse: true }, call);
    const body = bodyOfSlices([], mediaTypeOf(head.settings.contentType));
    await exchange.send(200, { ...headHeaders(head), "stream-up-to-date": "true" }, [body]);
    return "ok";
  }
  const query = { ...readQueryOf(api, stream, start), isLinearizable: true };
  const first = await api.pipeline.run(logService.read, query, call);
  if (continues?.(first.streamId) === false) throw readerOutdated(stream);
  const contentType = first.keeping.contentType || anyBytesType;
  const mediaType = mediaTypeOf(contentType);
  const startOffset = startOffsetOf(first);
  const endOffset = first.batches.length === 0 ? startOffset : first.highWatermark;
  const range = { stream, streamId: first.streamId, found: first.found, mediaType, startOffset, endOffset };
  const body = bodyOfSlices(first.batches, mediaType);
  let [last, length] = [first, body.length];
  while (last.nextOffset < endOffset && length < responseMaxBytes) {
    last = await readFrom(api, call, range, last.nextOffset);
    // Two arrays become one: `][` turns into a comma.
    length += bodyOfSlices(last.batches, mediaType).length - (mediaType === jsonType ? 1 : 0);
  }

  const isUpToDate = last.nextOffset >= endOffset;
  const headers = {
    ...positionHeaders(last.nextOffset, last.isAtClose),
    ...(isUpToDate && { "stream-up-to-date": "true" }),
    // A cached end of the stream would hide a client's own writes.
    "cache-control": cacheBriefly(api, first, { stream, isReusable: !isUpToDate }),
    etag: entityTag(startOffset, last, isUpToDate),
  };
  if (matchesTag(exchange.header("if-none-match"), headers.etag)) {
    exchange.writeHead(304, headers);
    exchange.end();
    return "ok";
  }
  api.responseMemory.correct(exchange, body.length);
  exchange.writeHead(200, { ...headers, "content-type": contentType, "content-length": String(length) });
  // Return without awaiting, so that these reads are not kept for as long as the client reads.
  return sendBody(api, call, { ...range, startOffset: first.nextOffset, endOffset: last.nextOffset, length }, body);
}

/** Sends the body of the first read, and then the rest. If a read fails, breaks the connection. */
async function sendBody(
  api: FrontContext,
  call: HttpCall,
  rest: Range & { readonly length: number },
  firstBody: Uint8Array,
): Promise<Outcome> {
  const { channel: exchange } = call;
  const isJson = rest.mediaType === jsonType;
  try {
    let [body, length] = [firstBody, firstBody.length];
    for (let offset = rest.startOffset; offset < rest.endOffset; ) {
      await exchange.write(isJson ? body.subarray(0, -1) : body);
      const { batches, nextOffset } = await readFrom(api, call, rest, offset);
      offset = nextOffset;
      body = bodyOfSlices(batches, rest.mediaType);
      if (isJson) body[0] = comma;
      length += body.length - (isJson ? 1 : 0);
      // A recovery may have replaced records since they were measured.
      if (length > rest.length || (offset === rest.endOffset && length < rest.length)) throw replaced(rest.stream);
    }
    exchange.end(body);
    return "ok";
  } catch (error) {
    exchange.destroy();
    return api.mapError(error, call.context);
  }
}

/** Reads at least one record of a range that is known to be committed. Releases the memory of the previous read. */
async function readFrom(api: FrontContext, call: HttpCall, range: Range, offset: number): Promise<ReadOutput> {
  const { stream, streamId, found, endOffset } = range;
  const query: ReadQuery = { ...readQueryOf(api, stream, { at: "offset", offset }), streamId, found, endOffset };
  // A node without a copy may ask a replica that lags, and then needs a second attempt.
  for (let isLinearizable = false; ; isLinearizable = true) {
    api.responseMemory.correct(call.channel, 0);
    const read = await api.pipeline.run(logService.read, { ...query, isLinearizable }, call);
    if (read.batches.length > 0) return read;
    if (isLinearizable) throw nodeLags(stream, endOffset, { logStart: read.logStart, nextOffset: read.highWatermark });
  }
}

function replaced(stream: string): TailraceError {
  const words = { what: `Cannot read stream "${stream}"`, why: "its records have changed", todo: "Read it again" };
  return new TailraceError("history_changed", words, { stream });
}
