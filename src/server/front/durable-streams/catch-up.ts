/**
 * GET without `live`: the messages from an offset to the stream's end.
 *
 * The protocol allows partial responses, but with `live: false` its clients take the first response for the whole
 * stream. So a response continues over many reads, and holds one of them in memory at a time. Such a range is read
 * twice, first for its length: without one, a proxy that speaks HTTP/1.0 takes a broken connection for the body's end.
 * A compressed range has a length only for HTTP/1.0, because that takes a third pass.
 * @module
 */

import { atOnce } from "../../../base/steps.ts";
import type { ResponseHeaders } from "../../../http/exchange.ts";
import { anyBytesType, jsonType, mediaTypeOf } from "../../../model/content-type.ts";
import { TailraceError } from "../../../model/errors.ts";
import { nodeLags } from "../../../routing/rejections.ts";
import { durableStreams, readerOutdated } from "../../service/operations/durable-streams.ts";
import { logService } from "../../service/operations/log-service.ts";
import type { ReadOutput } from "../../service/operations/read.ts";
import type { ReadQuery } from "../../service/operations/requests.ts";
import type { Outcome } from "../../service/pipeline.ts";
import { cacheBriefly, matchesTag, varyByEncoding } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { type BodyEncoder, gzipHeaders, mayGzip } from "../gzip.ts";
import { encodeInTurns } from "../in-turns.ts";
import { bodyOfSlices } from "./messages.ts";
import { endOf, entityTag, headHeaders, type Reading, readQueryOf, startOffsetOf } from "./read.ts";
import { contentHeaders, positionHeaders } from "./reply.ts";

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

interface MeasuredRange extends Range {
  /** Of the body. */
  readonly length: number;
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
    const body = atOnce(bodyOfSlices([], mediaTypeOf(head.settings.contentType)));
    await exchange.send(200, { ...headHeaders(head), "stream-up-to-date": "true" }, [body]);
    return "ok";
  }
  const query = { ...readQueryOf(api, stream, start), isLinearizable: true };
  const { range, first, body, newEncoder, ...measured } = await readFirst(api, call, query);
  if (continues?.(range.streamId) === false) throw readerOutdated(stream);
  const { startOffset, endOffset, mediaType } = range;
  let { last, length } = measured;
  while (last.nextOffset < endOffset && length < responseMaxBytes) {
    last = await readFrom(api, call, range, last.nextOffset, async (read) => {
      const part = await encodeInTurns(call, bodyOfSlices(read.batches, mediaType));
      // Two arrays become one: `][` turns into a comma.
      length += part.length - (mediaType === jsonType ? 1 : 0);
      return endOf(read);
    });
  }

  const isUpToDate = last.nextOffset >= endOffset;
  const mayCompress = mayGzip(call, length);
  const headers = {
    ...positionHeaders(last.nextOffset, last.closeReason),
    ...(isUpToDate && { "stream-up-to-date": "true" }),
    // A cached end of the stream would hide a client's own writes.
    "cache-control": await cacheBriefly(api, first, { stream, isReusable: !isUpToDate }),
    etag: entityTag(startOffset, last, { isUpToDate, isWeak: mayCompress }),
    vary: varyByEncoding(exchange.extraHeaders),
  };
  if (matchesTag(exchange.header("if-none-match"), headers.etag)) {
    exchange.writeHead(304, headers);
    exchange.end();
    return "ok";
  }
  const contentType = first.keeping.contentType || anyBytesType;
  const head = { ...headers, ...contentHeaders(contentType) };
  if (body === undefined) {
    const whole = { ...range, endOffset: last.nextOffset, length };
    return sendRange(api, call, whole, head, mayCompress ? newEncoder : undefined);
  }
  const zipped = await api.gzip.whole(call, [body]);
  api.responseMemory.correct(call, (zipped ?? body).length);
  void exchange.send(200, { ...head, ...(zipped && gzipHeaders) }, [zipped ?? body]);
  return "ok";
}

/** Keeps the body only if it is the whole response. Otherwise it would wait for the next read without a reservation. */
async function readFirst(api: FrontContext, call: HttpCall, query: ReadQuery) {
  const read = await api.pipeline.run(logService.read, query, call);
  const { streamId, found, batches } = read;
  const mediaType = mediaTypeOf(read.keeping.contentType || anyBytesType);
  const startOffset = startOffsetOf(read);
  const endOffset = batches.length === 0 ? startOffset : read.highWatermark;
  const range: Range = { stream: query.stream, streamId, found, mediaType, startOffset, endOffset };
  const body = await encodeInTurns(call, bodyOfSlices(batches, mediaType));
  const first: ReadOutput = { ...read, batches: [], digest: undefined };
  const isWhole = read.nextOffset >= endOffset;
  const newEncoder = isWhole ? undefined : await api.gzip.streamed(call, body);
  return { range, first, last: endOf(read), length: body.length, body: isWhole ? body : undefined, newEncoder };
}

/** Reads the range again, and sends it. If a read fails after the response has begun, breaks the connection. */
async function sendRange(
  api: FrontContext,
  call: HttpCall,
  range: MeasuredRange,
  head: ResponseHeaders,
  newEncoder: (() => BodyEncoder) | undefined,
): Promise<Outcome> {
  const { channel: exchange } = call;
  let length = newEncoder ? undefined : range.length;
  if (newEncoder && exchange.httpVersion === "1.0") length = await eachPart(api, call, range, { encode: newEncoder() });
  const headers = {
    ...head,
    ...(newEncoder && gzipHeaders),
    ...(length !== undefined && { "content-length": String(length) }),
  };
  let [sentBytes, hasBegun] = [0, false];
  const send = (part: Uint8Array, isLast: boolean) => {
    sentBytes += part.length;
    if (length !== undefined) checkLength({ ...range, length }, sentBytes, isLast);
    api.responseMemory.correct(call, part.length);
    if (!hasBegun) exchange.writeHead(200, headers);
    hasBegun = true;
    if (isLast) return exchange.end(part);
    return part.length > 0 ? exchange.write(part) : undefined;
  };
  try {
    await eachPart(api, call, range, { encode: newEncoder?.(), send });
    return "ok";
  } catch (error) {
    if (!hasBegun) throw error;
    exchange.destroy();
    return api.mapError(error, call.context);
  }
}

interface Pass {
  readonly encode: BodyEncoder | undefined;
  readonly send?: (part: Uint8Array, isLast: boolean) => unknown;
}

/** Produces the body read by read. Resolves with its encoded length. */
async function eachPart(
  api: FrontContext,
  call: HttpCall,
  range: MeasuredRange,
  { encode, send }: Pass,
): Promise<number> {
  const isJson = range.mediaType === jsonType;
  let [offset, plainBytes, encodedBytes] = [range.startOffset, 0, 0];
  const emit = (part: Uint8Array) => {
    encodedBytes += part.length;
    return send?.(part, offset >= range.endOffset);
  };
  const use = async ({ batches, nextOffset }: ReadOutput) => {
    const isLast = nextOffset >= range.endOffset;
    const whole = await encodeInTurns(call, bodyOfSlices(batches, range.mediaType));
    const body = whole.subarray(0, isJson && !isLast ? -1 : undefined);
    if (isJson && offset > range.startOffset) body[0] = comma;
    offset = nextOffset;
    plainBytes += body.length;
    checkLength(range, plainBytes, isLast);
    return encode ? encode(body, isLast).then(emit) : emit(body);
  };
  while (offset < range.endOffset) await readFrom(api, call, range, offset, use);
  return encodedBytes;
}

/** A recovery may have replaced records since they were measured. */
function checkLength({ stream, length }: MeasuredRange, bytes: number, isLast: boolean): void {
  if (bytes > length || (isLast && bytes < length)) throw replaced(stream);
}

/**
 * Reads at least one record of a range that is known to be committed. The read takes the place of the previous one in
 * memory, so only `use` gets its batches: a waiting caller would keep them alive.
 */
async function readFrom<T>(
  api: FrontContext,
  call: HttpCall,
  range: Range,
  offset: number,
  use: (read: ReadOutput) => Promise<T>,
): Promise<T> {
  const { stream, streamId, found, endOffset } = range;
  const query: ReadQuery = { ...readQueryOf(api, stream, { at: "offset", offset }), streamId, found, endOffset };
  // A node without a copy may ask a replica that lags, and then needs a second attempt.
  for (let isLinearizable = false; ; isLinearizable = true) {
    api.responseMemory.correct(call, 0);
    const read = await api.pipeline.run(logService.read, { ...query, isLinearizable }, call);
    if (read.batches.length > 0) return use(read);
    if (isLinearizable) throw nodeLags(stream, endOffset, { logStart: read.logStart, nextOffset: read.highWatermark });
  }
}

function replaced(stream: string): TailraceError {
  const words = { what: `Cannot read stream "${stream}"`, why: "its records have changed", todo: "Read it again" };
  return new TailraceError("history_changed", words, { stream });
}
