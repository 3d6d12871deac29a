/**
 * GET without `live`: the messages from an offset to the stream's end.
 *
 * The protocol allows partial responses, but with `live: false` its clients take the first response for the whole
 * stream. So a response continues over many reads, and holds one of them in memory at a time.
 * @module
 */
import { anyBytesType, mediaTypeOf } from "../../../model/content-type.ts";
import { nodeLags } from "../../forward/rejections.ts";
import { durableStreams } from "../../service/operations/durable-streams.ts";
import { logService } from "../../service/operations/log-service.ts";
import type { ReadOutput } from "../../service/operations/read.ts";
import type { ReadQuery } from "../../service/operations/requests.ts";
import type { Outcome } from "../../service/pipeline.ts";
import { cacheBriefly, matchesTag } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { bodyOfSlices, jsonType } from "./messages.ts";
import { entityTag, headHeaders, type Reading, readQueryOf, startOffsetOf } from "./read.ts";
import { positionHeaders } from "./reply.ts";

/** A response has at most this many times the records of its first read: about 256 MiB, if they are alike. */
const readsMax = 256;

export async function catchUp(api: FrontContext, call: HttpCall, stream: string, { start }: Reading): Promise<Outcome> {
  const { channel: exchange } = call;
  if (start.at === "latest") {
    const head = await api.pipeline.run(durableStreams.head, { name: stream }, call);
    const body = bodyOfSlices([], mediaTypeOf(head.settings.contentType));
    await exchange.send(200, { ...headHeaders(head), "stream-up-to-date": "true" }, [body]);
    return "ok";
  }
  const reads = new Reads(api, call, stream);
  const first = await api.pipeline.run(
    logService.read,
    { ...readQueryOf(api, stream, start), isLinearizable: true },
    call,
  );
  const contentType = first.keeping.contentType || anyBytesType;
  const mediaType = mediaTypeOf(contentType);
  const startOffset = startOffsetOf(first);
  const body = bodyOfSlices(first.batches, mediaType);
  // HTTP/1.0 ends a body of unknown length by closing the connection, so only JSON would reveal that it broke off.
  const mayContinue = exchange.httpVersion !== "1.0" || mediaType === jsonType;
  const endOffset = Math.min(first.highWatermark, startOffset + (first.nextOffset - startOffset) * readsMax);
  const last = mayContinue && endOffset > first.nextOffset ? await reads.next(first, endOffset - 1, endOffset) : first;

  const isUpToDate = first.batches.length === 0 || last.nextOffset >= first.highWatermark;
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
  if (last === first) {
    await exchange.send(200, { ...headers, "content-type": contentType }, [body]);
    return "ok";
  }
  exchange.startStream(200, { ...headers, "content-type": contentType });
  const { streamId, nextOffset } = first;
  // Return without awaiting, so that the first read is not kept for as long as the client reads.
  return reads.send(body, { streamId, nextOffset }, endOffset, mediaType);
}

type Position = Pick<ReadOutput, "streamId" | "nextOffset">;

const comma = 0x2c;

/** The reads of a response after its first one. */
class Reads {
  readonly #api: FrontContext;
  readonly #call: HttpCall;
  readonly #stream: string;

  constructor(api: FrontContext, call: HttpCall, stream: string) {
    this.#api = api;
    this.#call = call;
    this.#stream = stream;
  }

  /** Sends a body that begins with `firstBody`. If a read fails, breaks the connection: the headers promised more. */
  async send(firstBody: Uint8Array, after: Position, endOffset: number, mediaType: string): Promise<Outcome> {
    const { channel: exchange } = this.#call;
    const isJson = mediaType === jsonType;
    try {
      let body = firstBody;
      for (let { nextOffset } = after; nextOffset < endOffset; ) {
        // Each read is an array. To join them, drop this one's `]`, and turn the next one's `[` into a comma.
        await exchange.write(isJson ? body.subarray(0, -1) : body);
        const read = await this.next(after, nextOffset, endOffset);
        nextOffset = read.nextOffset;
        body = bodyOfSlices(read.batches, mediaType);
        if (isJson) body[0] = comma;
      }
      exchange.end(body);
      return "ok";
    } catch (error) {
      exchange.destroy();
      return this.#api.mapError(error, this.#call.context);
    }
  }

  /** Reads at least one record, which is known to be committed. Releases the memory of the previous read. */
  async next({ streamId }: Position, offset: number, endOffset: number): Promise<ReadOutput> {
    const [api, call] = [this.#api, this.#call];
    const query: ReadQuery = { ...readQueryOf(api, this.#stream, { at: "offset", offset }), streamId, endOffset };
    api.responseMemory.correct(call.channel, 0);
    let read = await api.pipeline.run(logService.read, query, call);
    // A node without a copy may have asked a replica that lags.
    if (read.batches.length === 0)
      read = await api.pipeline.run(logService.read, { ...query, isLinearizable: true }, call);
    if (read.batches.length > 0) return read;
    throw nodeLags(this.#stream, endOffset, { logStart: read.logStart, nextOffset: read.highWatermark });
  }
}
