/**
 * The messages that a leader has yet to send in a replication session.
 * - Small messages keep their order, and overtake the messages that carry batches.
 * - Groups send their batches round robin. A message that would occupy the link for long is sent in pieces.
 * - Messages wait here, not in the socket, until the send window has space (`send-window.ts`).
 * - The messages of one iteration of the event loop are sent together. In a busy session, those that nobody waits for
 *   travel with the next urgent one. That saves both nodes a write and a wake-up, and the follower a sync.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { EventLoop, Timer } from "../host/clock.ts";
import type { FollowerTraces } from "../model/trace.ts";
import type { LeaderMessage } from "../raft/types.ts";
import type { PieceSchema } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition } from "../wire/position.ts";
import { SendWindow } from "./send-window.ts";
import { encodeLeaderMessage, encodeResponse } from "./session-codec.ts";
import type { SessionWriter } from "./session-stream.ts";

/** Limit for queued small messages. They are sent first, so the limit is reached only if the peer reads nothing. */
export const smallMax = 100_000;
/** Limit for the queued batches of a session. The Raft core's flow-control windows normally keep them far below it. */
export const queuedMaxBytes = 96 << 20;
/** Batches are combined with other messages up to this many bytes. */
const combinedMaxBytes = 16 * 1024;
/** The approximate size of a message without its batches. */
const smallBytes = 24;
/** The longest time for which a message is held back. */
export const heldMaxMs = 25;
/** A session is busy for `busyMs` after it has carried batches of this many groups within that time. */
export const busyGroups = 8;
const busyMs = 250;

export interface OutboxOptions {
  /** Whether the follower sends receipts and joins pieces. If not, messages are sent whole, as fast as it reads. */
  readonly takesPieces: boolean;
  readonly clock: Pick<EventLoop, "monotonicMs" | "after" | "atIterationEnd">;
  readonly traces?: FollowerTraces | undefined;
  /** It is ended when a limit is exceeded, which means that the peer has stopped reading. */
  readonly writer: SessionWriter;
  /** See `replica/urgency.ts`. */
  readonly mayWait: (message: LeaderMessage) => boolean;
}

/** A message with batches. */
interface Large {
  readonly message: LeaderMessage;
  readonly bytes: number;
  /** Set once the first piece has been sent. */
  encoded: Uint8Array | undefined;
  offset: number;
}

export class Outbox {
  readonly #options: OutboxOptions;
  readonly #window: SendWindow | undefined;
  #small: LeaderMessage[] = [];
  /** By group, in the order in which the groups send next. */
  #large = new Map<number, Large[]>();
  #bytes = 0;
  /** The groups that have sent batches since `#countedSinceMs`. */
  #counted: number[] = [];
  #countedSinceMs = 0;
  #busyUntilMs = 0;
  /** Unless this is `idle`, the queued messages are sent as soon as possible. */
  #state: "idle" | "due" | "writing" | "window full" = "idle";
  #hasWaited = false;
  /** All queued batches may wait. Even an urgent `commit` leaves without them, because they would cost a sync. */
  #holdsBatches = false;
  /** Sends the messages that are held back. */
  #timer: Timer | undefined;
  #isOver = false;

  constructor(options: OutboxOptions) {
    this.#options = options;
    this.#window = options.takesPieces ? new SendWindow() : undefined;
  }

  add(messages: readonly LeaderMessage[]): void {
    if (this.#isOver) return;
    const { clock, mayWait } = this.#options;
    const nowMs = clock.monotonicMs();
    if (this.#large.size === 0) this.#holdsBatches = true;
    for (const message of messages) {
      if (message.kind !== "batches") {
        this.#small.push(message);
        continue;
      }
      const bytes = message.batches.reduce((sum, batch) => sum + batch.bytes.length, smallBytes);
      const queue = this.#large.get(message.group) ?? [];
      queue.push({ message, bytes, encoded: undefined, offset: 0 });
      this.#large.set(message.group, queue);
      this.#bytes += bytes;
      this.#count(message.group, nowMs);
    }
    if (this.#small.length > smallMax || this.#bytes > queuedMaxBytes) this.end();
    const mayHold = nowMs < this.#busyUntilMs && this.#bytes < combinedMaxBytes;
    for (const message of messages) {
      if (mayHold && mayWait(message)) continue;
      if (!mayHold || message.kind !== "commit") this.#holdsBatches = false;
      if (this.#state === "idle") this.#sendSoon();
    }
    if (this.#state === "idle") this.#sendLater();
  }

  receipt(position: number): void {
    this.#window?.receipt(position, this.#options.clock.monotonicMs());
    if (this.#state === "window full") this.#sendSoon();
  }

  /** Drops the batches of a group, because the follower has ended the fetch that asked for them. */
  drop(group: number): void {
    for (const { bytes } of this.#large.get(group) ?? []) this.#bytes -= bytes;
    this.#large.delete(group);
  }

  /** Ends the session, and drops all queued and future messages. */
  end(): void {
    this.#isOver = true;
    this.#small = [];
    this.#large.clear();
    this.#options.writer.end();
  }

  #count(group: number, nowMs: number): void {
    if (nowMs > this.#countedSinceMs + busyMs || this.#counted.length === busyGroups) {
      this.#counted = [];
      this.#countedSinceMs = nowMs;
    }
    if (!this.#counted.includes(group) && this.#counted.push(group) === busyGroups) this.#busyUntilMs = nowMs + busyMs;
  }

  #sendLater(): void {
    this.#timer ??= this.#options.clock.after(heldMaxMs, () => {
      this.#timer = undefined;
      this.#holdsBatches = false;
      if (this.#state === "idle") this.#send();
    });
  }

  #sendSoon(): void {
    this.#state = "due";
    this.#options.clock.atIterationEnd(this.#send);
  }

  readonly #send = (): void => {
    this.#state = "writing";
    while (this.#small.length > 0 || (this.#large.size > 0 && !this.#holdsBatches)) {
      if (this.#window?.isOpen === false) {
        this.#state = "window full";
        this.#hasWaited = true;
        return;
      }
      if (this.#hasWaited) this.#small = withoutOutdated(this.#small);
      this.#hasWaited = false;
      const writing = this.#options.writer.write(this.#take());
      if (writing === undefined) continue;
      void writing.then(this.#send);
      return;
    }
    this.#state = "idle";
    if (this.#large.size > 0) this.#sendLater();
    else {
      this.#timer?.cancel();
      this.#timer = undefined;
    }
  };

  /**
   * Takes all small messages, and as many large ones as fit within `combinedMaxBytes`. Below that size, the overhead of
   * sending a message separately outweighs the cost of its content.
   */
  #take(): Uint8Array {
    const { clock, traces } = this.#options;
    const messages = this.#small;
    this.#small = [];
    const hasHeartbeat = messages.some(({ kind }) => kind === "heartbeat");
    const pieceBytes = this.#window?.pieceBytes ?? Number.POSITIVE_INFINITY;
    let bytes = messages.length * smallBytes;
    let largeBytes = 0;
    let piece: MessageInitShape<typeof PieceSchema> | undefined;
    // A group that has sent moves to the end of the map, where this loop finds it again.
    for (const [group, queue] of this.#large) {
      const [next] = queue;
      if (!next || this.#holdsBatches) break;
      const isWhole = next.encoded === undefined && next.bytes <= pieceBytes;
      if (largeBytes > 0 && !(isWhole && largeBytes + next.bytes <= Math.min(combinedMaxBytes, pieceBytes))) break;
      // Small messages don't wait for the arrival of a large one.
      if (isWhole && messages.length > 0 && next.bytes > combinedMaxBytes) break;
      if (isWhole) {
        messages.push(next.message);
        largeBytes += next.bytes;
      } else {
        next.encoded ??= encodeLeaderMessage(next.message, traces);
        const part = next.encoded.subarray(next.offset, next.offset + pieceBytes);
        piece = { group: fromPosition(group), offset: next.offset, size: next.encoded.length, bytes: part };
        next.offset += part.length;
        largeBytes += part.length;
      }
      if (isWhole || next.offset === next.encoded?.length) {
        queue.shift();
        this.#bytes -= next.bytes;
      }
      this.#large.delete(group);
      if (queue.length > 0) this.#large.set(group, queue);
      if (piece) break;
    }
    // On Bun, a long-lived map would keep all that has passed through it until the next full collection.
    if (largeBytes > 0 && this.#large.size === 0) this.#large = new Map();
    bytes += largeBytes;
    const receipt = this.#window?.send(bytes, hasHeartbeat, clock.monotonicMs()) ?? 0;
    return encodeResponse(messages, piece, receipt, traces);
  }
}

/** Keeps only the last heartbeat, and the last commit index of each group. A busy leader sends thousands a second. */
function withoutOutdated(messages: readonly LeaderMessage[]): LeaderMessage[] {
  const keyOf = (message: LeaderMessage) =>
    message.kind === "commit" ? message.group : message.kind === "heartbeat" ? message.kind : message;
  const last = new Map(messages.map((message) => [keyOf(message), message]));
  return messages.filter((message) => last.get(keyOf(message)) === message);
}
