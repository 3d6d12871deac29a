/**
 * GET with `live=sse`. Each batch is a `data` event, followed by a `control` event with the reader's new position.
 * The protocol has no event for errors: the response ends, and the client gets the error when it reconnects.
 * @module
 */
import type { ConnectError } from "@connectrpc/connect";
import { mediaTypeOf } from "../../../model/content-type.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { durableStreams } from "../../service/operations/durable-streams.ts";
import { logService } from "../../service/operations/log-service.ts";
import { maxBytesOf, type TailQuery } from "../../service/operations/requests.ts";
import type { TailFrame } from "../../service/operations/tail.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { bodyOf, type LiveResponse } from "../rest/events.ts";
import { bodyOfSlices, jsonType } from "./messages.ts";
import { formatOffset, nextCursor } from "./offsets.ts";
import type { Reading } from "./read.ts";

const headers = {
  "content-type": "text/event-stream",
  "cache-control": "no-cache, no-store",
  "x-accel-buffering": "no",
};
const base64Headers = { ...headers, "stream-sse-data-encoding": "base64" };

export async function followStream(
  api: FrontContext,
  call: HttpCall,
  name: string,
  { start, cursor }: Reading,
): Promise<LiveResponse> {
  const { streamId, settings, logStart, nextOffset } = await api.pipeline.run(durableStreams.head, { name }, call);
  // With a fixed offset, a trim ends the tail. It would otherwise skip records, which the protocol can't report.
  const offset = start.at === "offset" ? start.offset : start.at === "earliest" ? logStart : nextOffset;
  const query: TailQuery = {
    streams: [{ stream: name, streamId, start: { at: "offset", offset } }],
    form: "records",
    maxBytes: maxBytesOf(0, api.limits),
    heartbeatMs: api.limits.tailHeartbeatMs,
  };
  const mediaType = mediaTypeOf(settings.contentType);
  const events = new Events(mediaType, () => nextCursor(cursor, streamId, api.clock.nowMicros()));
  const frames = await api.pipeline.run(logService.tail, query, call);
  const first = (await frames.next()).value;
  let failure: ConnectError | undefined;
  async function* chunks(): AsyncGenerator<string> {
    try {
      yield events.of(first);
      for await (const frame of frames) yield events.of(frame);
    } catch (error) {
      failure = api.mapError(error, call.context);
    }
  }
  const { body, ended } = bodyOf(chunks(), call);
  return {
    response: new Response(body, { headers: isText(mediaType) ? headers : base64Headers }),
    ended: ended.then(() => frames.return(undefined)).then(() => failure),
  };
}

/** Keeps an idle connection open. */
const comment = ":\n\n";

/** Turns the frames of one reader's tail into events. */
class Events {
  readonly #mediaType: string;
  readonly #cursor: () => number;
  /** Whether the last control event said that the reader has all records. */
  #isUpToDate = false;

  constructor(mediaType: string, cursor: () => number) {
    this.#mediaType = mediaType;
    this.#cursor = cursor;
  }

  of(frame: TailFrame): string {
    switch (frame.kind) {
      case "batch": {
        const { batch, skip, take } = frame.slice;
        return dataEvent(frame.slice, this.#mediaType) + this.#control(batch.baseOffset + skip + take, false);
      }
      case "heartbeat": {
        const { caughtUp, nextOffset } = frame.heartbeat;
        return caughtUp && !this.#isUpToDate ? this.#control(nextOffset, true) : comment;
      }
      case "end":
        return frame.reason === "closed" ? closedEvent(frame.nextOffset) : comment;
      case "absent":
      case "gap":
      case "end_all":
        return comment;
    }
  }

  #control(nextOffset: number, isUpToDate: boolean): string {
    this.#isUpToDate = isUpToDate;
    return controlEvent(nextOffset, `"streamCursor":"${this.#cursor()}"${isUpToDate ? ',"upToDate":true' : ""}`);
  }
}

function closedEvent(nextOffset: number): string {
  return controlEvent(nextOffset, '"upToDate":true,"streamClosed":true');
}

function controlEvent(nextOffset: number, members: string): string {
  return `event: control\ndata:{"streamNextOffset":"${formatOffset(nextOffset)}",${members}}\n\n`;
}

function dataEvent(slice: BatchSlice, mediaType: string): string {
  const { buffer, byteOffset, length } = bodyOfSlices([slice], mediaType);
  const body = Buffer.from(buffer, byteOffset, length);
  if (!isText(mediaType)) return `event: data\ndata:${body.toString("base64")}\n\n`;
  // Each line gets its own field, so no value can end the event. Parsers drop one space at the start of a field.
  const lines = body.toString().split(/\r\n|\r|\n/);
  return `event: data\n${lines.map((line) => (line.startsWith(" ") ? `data: ${line}\n` : `data:${line}\n`)).join("")}\n`;
}

function isText(mediaType: string): boolean {
  return mediaType === jsonType || mediaType.startsWith("text/");
}
