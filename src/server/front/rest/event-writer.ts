/**
 * Writes the frames of a tail as Server-Sent Events. The data of each event is one line of JSON, so no value can end an
 * event or add a field to it.
 * @module
 */
import { present, unreachable } from "../../../base/assert.ts";
import { StepMeter, sharedWork } from "../../../base/steps.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import type { ValueForm } from "../../../wire/record-json.ts";
import { encodedOnce } from "../../service/feeds.ts";
import type { BatchesFrame, TailFrame, TailHeartbeat } from "../../service/operations/tail-frames.ts";
import { type Chunks, chunksOf, collected } from "../frame-writing.ts";
import { formatPosition, type ReaderPosition, shortDigest } from "./event-ids.ts";
import { recordMembers } from "./record-json.ts";

/** A stream of the request, and the reader's position in it. */
export interface EventStream {
  readonly name: string;
  /**
   * Batches appended before this time are skipped. If the requested start time is in the future, the tail begins at the
   * current end of the stream, so it also yields batches from before that time.
   */
  readonly notBeforeMicros: number;
  position: ReaderPosition;
}

/** Events are sent in chunks of about this many characters, because the events of one batch can add up to 20 MB. */
const chunkLength = 64 << 10;

export class EventWriter {
  readonly #all: readonly EventStream[];
  /** The streams, by their index in the tail. The tail omits streams that had already ended. */
  readonly #followed: readonly EventStream[];
  readonly #values: ValueForm;
  readonly #plainForm: string;
  readonly #hasDigests: () => boolean;
  #lastId: string | undefined;

  /** @param hasDigests Whether ids may have digests now. */
  constructor(streams: readonly EventStream[], values: ValueForm, hasDigests: () => boolean) {
    this.#all = streams;
    this.#followed = streams.filter(({ position }) => position !== "end");
    this.#values = values;
    this.#plainForm = `events ${values}`;
    this.#hasDigests = hasDigests;
  }

  /**
   * The events of the first frame of each stream. Every event id has a position for each stream, so all positions must
   * be known before the first event.
   */
  begin(first: readonly TailFrame[]): string {
    for (const frame of first)
      if (frame.kind === "heartbeat") this.#stream(frame).position = this.#positionOf(frame.heartbeat);
    return first.map((frame) => (frame.kind === "batches" ? "" : this.#status(frame))).join("");
  }

  /** The events of a frame, in chunks. */
  write(frame: TailFrame): Chunks {
    if (frame.kind === "batches") return this.#batches(frame);
    const event = this.#status(frame);
    return event === "" ? [] : [Buffer.from(event)];
  }

  #status(frame: Exclude<TailFrame, BatchesFrame>): string {
    if (frame.kind === "end_all")
      return this.event("reconnect", { message: "The node is stopping", url: frame.retryUrl });
    const followed = this.#stream(frame);
    const stream = followed.name;
    switch (frame.kind) {
      case "heartbeat": {
        const { streamId, logStart, nextOffset, highWatermark, caughtUp, stale } = frame.heartbeat;
        followed.position = this.#positionOf(frame.heartbeat);
        const offsets = asStrings({ streamId, logStart, nextOffset, highWatermark });
        return this.event("heartbeat", { stream, exists: true, ...offsets, caughtUp, stale });
      }
      case "absent":
        return this.event("heartbeat", { stream, exists: false, caughtUp: true, stale: frame.stale });
      case "unavailable":
        return this.event("heartbeat", { stream, caughtUp: false, stale: true });
      case "gap": {
        const { startOffset, nextOffset } = frame;
        followed.position = { nextOffset, streamId: idOf(followed) };
        return this.event("gap", { stream, ...asStrings({ startOffset, nextOffset }) });
      }
      case "end": {
        if (frame.reason === "reconnect") return "";
        followed.position = "end";
        const data = { stream, nextOffset: String(frame.nextOffset) };
        if (frame.reason === "reached_end") return this.event("end", data);
        if (frame.reason === "closed")
          return this.event("end", { ...data, closed: true, closeReason: frame.closeReason });
        const message = `Stream "${stream}" was deleted. A new stream with this name is not followed`;
        return this.event("deleted", { ...data, message });
      }
      default:
        return unreachable(frame);
    }
  }

  /** An event other than a record. Its id is omitted if unchanged, because browsers remember the last id. */
  event(type: string, data: object): string {
    const id = idOfAll(this.#all);
    const idLine = id === this.#lastId ? "" : `id: ${id}\n`;
    this.#lastId = id;
    return `event: ${type}\n${idLine}data: ${JSON.stringify(data)}\n\n`;
  }

  #batches(frame: BatchesFrame): Chunks {
    const followed = this.#stream(frame);
    const { shared, slices } = frame;
    const hasDigests = this.#hasDigests();
    const { chunks, position, id } =
      shared?.encodings === undefined
        ? this.#records(followed, slices, hasDigests)
        : encodedOnce(shared, this.#formOf(followed, hasDigests), () => {
            const records = this.#records(followed, slices, hasDigests);
            return { ...records, chunks: sharedWork(collected(records.chunks)) };
          });
    followed.position = position ?? followed.position;
    this.#lastId = id ?? this.#lastId;
    return Symbol.iterator in chunks ? chunks : chunksOf(chunks);
  }

  /** Readers of one form get the same events for the same batches. Most follow one stream, and need no new string. */
  #formOf(followed: EventStream, hasDigests: boolean): string {
    if (this.#all.length === 1 && followed.notBeforeMicros === 0 && hasDigests) return this.#plainForm;
    return `${this.#plainForm} ${hasDigests} ${followed.notBeforeMicros} ${this.#otherIds(followed).join(" ")}`;
  }

  /** The parts of an id before and after the position in this stream. */
  #otherIds(followed: EventStream): [before: string, after: string] {
    const at = this.#all.indexOf(followed);
    const before = at === 0 ? "" : `${idOfAll(this.#all.slice(0, at))},`;
    return [before, at === this.#all.length - 1 ? "" : `,${idOfAll(this.#all.slice(at + 1))}`];
  }

  #records(followed: EventStream, all: readonly BatchSlice[], hasDigests: boolean): RecordEvents {
    const slices = all.filter(({ batch }) => batch.appendTimeMicros >= followed.notBeforeMicros);
    const last = slices.at(-1);
    if (last === undefined) return { chunks: [] };
    const [before, after] = this.#otherIds(followed);
    const streamId = idOf(followed);
    const digest = hasDigests ? shortDigest(last.batch.digest) : undefined;
    const position = { nextOffset: last.batch.baseOffset + last.skip + last.take, streamId, digest };
    const chunks = recordChunks(followed.name, slices, this.#values, { before, after, streamId, hasDigests });
    return { chunks, position, id: before + formatPosition(position) + after };
  }

  #positionOf({ nextOffset, streamId, digest }: TailHeartbeat): ReaderPosition {
    return { nextOffset, streamId, digest: this.#shown(digest) };
  }

  #shown(digest: Uint8Array | undefined): string | undefined {
    return digest !== undefined && this.#hasDigests() ? shortDigest(digest) : undefined;
  }

  #stream(frame: { readonly stream: number }): EventStream {
    return present(this.#followed[frame.stream], "a frame belongs to a stream of the tail");
  }
}

/** The common parts of a stream's event ids. `before` and `after` hold the positions in the other streams. */
interface RecordIds {
  readonly before: string;
  readonly after: string;
  readonly streamId: number | undefined;
  readonly hasDigests: boolean;
}

/** The events of some records, and the position and the id of the last one. */
interface RecordEvents {
  readonly chunks: Chunks;
  readonly position?: ReaderPosition;
  readonly id?: string;
}

function* recordChunks(
  name: string,
  slices: readonly BatchSlice[],
  values: ValueForm,
  { before, after, streamId, hasDigests }: RecordIds,
): Chunks {
  const meter = new StepMeter();
  let chunk = "";
  for (const slice of slices) {
    const digest = hasDigests ? shortDigest(slice.batch.digest) : undefined;
    let nextOffset = slice.batch.baseOffset + slice.skip;
    for (const members of recordMembers(slice, values, meter)) {
      if (members === undefined) {
        yield undefined;
        continue;
      }
      const position = formatPosition({ nextOffset: ++nextOffset, streamId, digest });
      chunk += `id: ${before}${position}${after}\ndata: {"stream":"${name}",${members}}\n\n`;
      if (chunk.length < chunkLength) continue;
      yield Buffer.from(chunk);
      chunk = "";
    }
  }
  if (chunk !== "") yield Buffer.from(chunk);
}

function idOf({ position }: EventStream): number | undefined {
  return position === "end" ? undefined : position.streamId;
}

function idOfAll(streams: readonly EventStream[]): string {
  return streams.map(({ position }) => formatPosition(position)).join(",");
}

/** As in protobuf's JSON, 64-bit numbers are strings. */
function asStrings(numbers: Readonly<Record<string, number>>): Record<string, string> {
  return Object.fromEntries(Object.entries(numbers).map(([name, value]) => [name, String(value)]));
}
