/**
 * Cursors: named positions of consumers.
 * @module
 */
import type { Clock } from "../host/clock.ts";
import type { Stream } from "../stream/types.ts";
import { decodeCursor, encodeCursor, type StoredCursor } from "../wire/cursor.ts";
import { type ConsumerLog, type ConsumerName, type ConsumerPage, keyOf, type PageRequest } from "./consumer-log.ts";

/** Limits on cursors, with the names that errors quote. */
const cursorLimits = {
  /** All cursors of the cluster. One node holds all of them in memory. */
  all: { name: "cursors_max", value: 10_000 },
  /** Cursors of one stream, so that its readers can't use up the limit of the whole cluster. */
  ofStream: { name: "cursors_of_stream_max", value: 1_000 },
} as const;

export interface Cursor extends StoredCursor, ConsumerName {}

export type MovedCursor = Omit<Cursor, "committedMicros">;

/**
 * Serves cursors on the leader of `_consumers`. Each method takes that stream as `log`.
 * @throws {NotLeaderError} This node doesn't lead `_consumers`.
 */
export class Cursors {
  readonly #log: ConsumerLog;
  readonly #clock: Pick<Clock, "nowMicros">;

  constructor(log: ConsumerLog, clock: Pick<Clock, "nowMicros">) {
    this.#log = log;
    this.#clock = clock;
  }

  /** Moves a cursor, and resolves with its new state. A cursor moves backward only if `isForced`. */
  commit(log: Stream, moved: MovedCursor, isForced: boolean): Promise<Cursor> {
    const { streamId, name, stream, offset, checked } = moved;
    const key = keyOf("cursor", moved);
    return this.#log.transact(log, (values) => {
      const known = values.get(key);
      if (known === undefined) this.#log.checkNew(values, "cursor", moved, cursorLimits, decodeCursor);
      const cursor = known && decodeCursor(known);
      // Setting a cursor to its own offset drops its digest, so that its readers accept a changed history.
      const stays = isForced ? cursor?.offset === offset && !cursor.checked : (cursor?.offset ?? -1) >= offset;
      if (cursor !== undefined && stays) return { streamId, name, ...cursor };
      const stored = { stream, offset, committedMicros: this.#clock.nowMicros(), ...(checked && { checked }) };
      values.set(key, encodeCursor({ ...stored, owner: (cursor ?? moved).owner }));
      return { streamId, name, ...stored };
    });
  }

  get(log: Stream, { streamId, name }: ConsumerName): Promise<Cursor | undefined> {
    return this.#log.transact(log, (values) => {
      const known = values.get(keyOf("cursor", { streamId, name }));
      return known && { streamId, name, ...decodeCursor(known) };
    });
  }

  list(log: Stream, request: PageRequest): Promise<ConsumerPage<Cursor>> {
    return this.#log.list(log, "cursor", request, decodeCursor);
  }

  /** Resolves with true if the cursor existed. */
  delete(log: Stream, name: ConsumerName): Promise<boolean> {
    return this.#log.delete(log, "cursor", name);
  }
}
