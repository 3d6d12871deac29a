/**
 * GET with `live=sse`. New batches are a `data` event, followed by a `control` event with the reader's new position.
 * The protocol has no event for errors: the response ends, and the client gets the error when it reconnects.
 * @module
 */

import { type Steps, stepBytes } from "../../../base/steps.ts";
import type { ResponseHeaders } from "../../../http/exchange.ts";
import type { CloseReason } from "../../../model/close-reason.ts";
import { jsonType, mediaTypeOf } from "../../../model/content-type.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { durableStreams, readerOutdated } from "../../service/operations/durable-streams.ts";
import { maxBytesOf, type TailQuery } from "../../service/operations/requests.ts";
import type { TailFrame } from "../../service/operations/tail-frames.ts";
import type { Outcome } from "../../service/pipeline.ts";
import { noStore } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { type EventEncoder, streamEvents } from "../event-stream.ts";
import { type Chunks, chunksOf } from "../frame-writing.ts";
import { sharedEncoding } from "../in-turns.ts";
import { TextParts } from "../record-encoding.ts";
import { bodyOfSlices } from "./messages.ts";
import { formatOffset, nextCursor } from "./offsets.ts";
import type { Reading } from "./read.ts";

const headers = {
  "content-type": "text/event-stream",
  // The protocol asks for `no-cache`.
  "cache-control": `${noStore}, no-cache`,
  "x-accel-buffering": "no",
};
const base64Headers = { ...headers, "stream-sse-data-encoding": "base64" };

export async function followStream(
  api: FrontContext,
  call: HttpCall,
  name: string,
  { start, cursor, continues }: Reading,
): Promise<Outcome> {
  const { streamId, settings, logStart, nextOffset } = await api.pipeline.run(
    durableStreams.head,
    { name, isUse: true },
    call,
  );
  if (continues?.(streamId) === false) throw readerOutdated(name);
  // With a fixed offset, a trim ends the tail. It would otherwise skip records, which the protocol can't report.
  const offset = start.at === "offset" ? start.offset : start.at === "earliest" ? logStart : nextOffset;
  const query: TailQuery = {
    streams: [{ stream: name, streamId, start: { at: "offset", offset } }],
    form: "records",
    maxBytes: maxBytesOf(0, api.limits),
    heartbeatMs: api.limits.tailHeartbeatMs,
  };
  const mediaType = mediaTypeOf(settings.contentType);
  // Events are never cached. A cursor that ignores the position lets readers share the bytes of an event.
  const position = { streamId, nextOffset: 0 };
  const events = new Events(mediaType, () => nextCursor(cursor, position, api.clock.nowMicros()));
  return streamEvents(api, call, query, events);
}

/** Keeps an idle connection open. */
const comment = [Buffer.from(":\n\n")];

/** Turns the frames of one reader's tail into events. */
class Events implements EventEncoder {
  readonly headers: ResponseHeaders;
  readonly #mediaType: string;
  readonly #cursor: () => number;
  /** The reader's state in the last control event. */
  #state: ReaderState = "behind";
  /** The form of the last data event, while the state is the same. It is cached, because it is costly to build. */
  #form: { readonly cursor: number; readonly name: string } | undefined;

  constructor(mediaType: string, cursor: () => number) {
    this.headers = isText(mediaType) ? headers : base64Headers;
    this.#mediaType = mediaType;
    this.#cursor = cursor;
  }

  encode(frame: TailFrame): Chunks {
    switch (frame.kind) {
      case "batches": {
        const { slices, nextOffset, caughtUp, closeReason } = frame;
        const state = closeReason ?? (caughtUp ? "up_to_date" : "behind");
        const cursor = this.#cursor();
        if (state !== this.#state || cursor !== this.#form?.cursor)
          this.#form = { cursor, name: `durable_streams ${state} ${cursor}` };
        this.#state = state;
        const encode = () => dataEvent(slices, this.#mediaType, controlEvent(nextOffset, state, cursor));
        return chunksOf(sharedEncoding(frame.shared, this.#form.name, encode));
      }
      case "heartbeat": {
        const { caughtUp, nextOffset } = frame.heartbeat;
        return caughtUp && this.#state === "behind" ? this.#control(nextOffset, "up_to_date") : comment;
      }
      case "end":
        return frame.closeReason && this.#state !== frame.closeReason
          ? this.#control(frame.nextOffset, frame.closeReason)
          : [];
      case "absent":
      case "unavailable":
      case "gap":
      case "end_all":
        return [];
    }
  }

  failed(): undefined {
    return undefined;
  }

  #control(nextOffset: number, state: ReaderState): Uint8Array[] {
    this.#state = state;
    this.#form = undefined;
    return [Buffer.from(controlEvent(nextOffset, state, this.#cursor()))];
  }
}

type ReaderState = "behind" | "up_to_date" | CloseReason;

function controlEvent(nextOffset: number, state: ReaderState, cursor: number): string {
  const members =
    state !== "behind" && state !== "up_to_date"
      ? `"upToDate":true,"streamClosed":true,"closeReason":"${state}"`
      : `"streamCursor":"${cursor}"${state === "up_to_date" ? ',"upToDate":true' : ""}`;
  return `event: control\ndata:{"streamNextOffset":"${formatOffset(nextOffset)}",${members}}\n\n`;
}

const [lineFeed, carriageReturn, space] = [0x0a, 0x0d, 0x20];

/** The data event of some batches, followed by `control`. */
export function* dataEvent(slices: readonly BatchSlice[], mediaType: string, control: string): Steps<Uint8Array[]> {
  const body = Buffer.from((yield* bodyOfSlices(slices, mediaType)).buffer);
  const text = new TextParts("latin1");
  // Each line gets its own field, so no value can end the event. Parsers drop one space at the start of a field.
  text.add(isText(mediaType) && body[0] === space ? "event: data\ndata: " : "event: data\ndata:");
  for (let start = 0, end = 0; start < body.length; start = end) {
    if (start > 0) yield;
    // Base64 encodes three bytes at a time.
    end = start + 3 * stepBytes;
    if (isText(mediaType)) {
      if (body[end - 1] === carriageReturn && body[end] === lineFeed) end++;
      if (body[end] === space) end++;
      const part = body.toString("latin1", start, end);
      const hasLines = part.includes("\n") || part.includes("\r");
      text.add(hasLines ? part.replace(/(?:\r\n?|\n)( ?)/g, "\ndata:$1$1") : part);
    } else text.add(body.toString("base64", start, end));
  }
  text.add(`\n\n${control}`);
  return text.take();
}

function isText(mediaType: string): boolean {
  return mediaType === jsonType || mediaType.startsWith("text/");
}
