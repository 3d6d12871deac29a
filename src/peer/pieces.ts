/**
 * Joins the pieces of large messages that a leader sends (`outbox.ts`). The pieces of several groups are interleaved.
 * @module
 */
import { invalidField } from "../model/errors.ts";
import type { Piece } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { toPosition } from "../wire/position.ts";
import { queuedMaxBytes } from "./outbox.ts";
import { messageMaxBytes } from "./peer-client.ts";

/** A message whose first piece has arrived. It is complete once `filled` is the length of `bytes`. */
export interface Joined {
  readonly bytes: Uint8Array;
  filled: number;
  /** When the first piece arrived. */
  readonly sinceMs: number;
}

export class Pieces {
  readonly #incomplete = new Map<number, Joined>();
  #bytes = 0;

  /**
   * Adds a piece, and returns its message. Undefined if that message was dropped.
   * @throws {TailraceError} `invalid_field`.
   */
  add(piece: Piece, nowMs: number): Joined | undefined {
    const { offset, size, bytes } = piece;
    const group = toPosition(piece.group, "group");
    if (offset === 0) this.#begin(group, size, nowMs);
    const joined = this.#incomplete.get(group);
    if (!joined) return undefined;
    if (offset !== joined.filled || offset + bytes.length > joined.bytes.length) {
      throw invalidField("piece", "it does not continue its message", "Send the pieces of a message in order");
    }
    joined.bytes.set(bytes, offset);
    joined.filled += bytes.length;
    if (joined.filled === joined.bytes.length) this.drop(group);
    return joined;
  }

  /** Drops the incomplete message of a group. */
  drop(group: number): void {
    this.#bytes -= this.#incomplete.get(group)?.bytes.length ?? 0;
    this.#incomplete.delete(group);
  }

  #begin(group: number, size: number, nowMs: number): void {
    this.drop(group);
    if (size > messageMaxBytes || this.#bytes + size > queuedMaxBytes) {
      const why = `a message may have ${messageMaxBytes} bytes, and all incomplete ones ${queuedMaxBytes}`;
      throw invalidField("piece.size", why, "Send smaller messages");
    }
    this.#bytes += size;
    this.#incomplete.set(group, { bytes: new Uint8Array(size), filled: 0, sinceMs: nowMs });
  }
}
