/**
 * Serializes the requests and responses of a replication session. Each append causes `batches`, `ack` and `commit`
 * messages, so these and the heartbeats are written and read in place, with the same bytes as the generated code.
 * That code handles all other messages (`messages.ts`), and any with unexpected fields.
 * @module
 */
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import type { BatchTrace, FollowerTraces } from "../model/trace.ts";
import type { FollowerMessage, LeaderMessage } from "../raft/types.ts";
import {
  FollowerMessageSchema,
  type Hello,
  LeaderMessageSchema,
  type Piece,
  PieceSchema,
  SessionRequestSchema,
  SessionResponseSchema,
  type LeaderMessage as WireLeaderMessage,
} from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { toPosition } from "../wire/position.ts";
import { FieldWriter } from "../wire/write-fields.ts";
import {
  type BatchOf,
  followerMessage,
  leaderMessage,
  readBatches,
  readFollowerMessage,
  readLeaderMessage,
} from "./messages.ts";

export interface FromFollower {
  readonly hello?: Hello | undefined;
  readonly messages: readonly FollowerMessage[];
  readonly receipt: number;
  readonly atReserve: boolean;
}

export interface FromLeader {
  readonly messages: LeaderMessage[];
  readonly piece?: Piece | undefined;
  readonly receipt: number;
}

/** Receives the contents of `batches` messages while they are decoded. */
export interface BatchReader {
  readonly batchOf: BatchOf;
  traced?(message: Extract<LeaderMessage, { kind: "batches" }>, trace: BatchTrace): void;
}

const varint = (field: number) => field << 3;
const delimited = (field: number) => (field << 3) | 2;
const tags = {
  request: { messages: delimited(2), receipt: varint(3), atReserve: varint(4) },
  response: { messages: delimited(1), piece: delimited(2), receipt: varint(3) },
  group: varint(1),
  term: varint(2),
  follower: { ack: delimited(4), echo: varint(7) },
  ack: { durable: varint(1), credit: varint(2), unread: varint(3) },
  leader: { id: varint(3), batches: delimited(5), commit: varint(6), beat: delimited(13), lagMs: varint(14) },
  batches: { commit: varint(1), batches: delimited(2) },
  beat: { n: varint(1), echoed: varint(2) },
} as const;

export function encodeRequest(messages: readonly FollowerMessage[], receipt: number, atReserve: boolean): Uint8Array {
  const out = new FieldWriter();
  for (const message of messages) {
    const begun = out.begin(tags.request.messages);
    writeFollowerMessage(out, message);
    out.end(begun);
  }
  out.unlessZero(tags.request.receipt, receipt);
  if (atReserve) out.number(tags.request.atReserve, 1);
  return out.finish();
}

function writeFollowerMessage(out: FieldWriter, message: FollowerMessage): void {
  if (message.kind === "ack") {
    out.unlessZero(tags.group, message.group);
    out.unlessZero(tags.term, message.term);
    const begun = out.begin(tags.follower.ack);
    out.unlessZero(tags.ack.durable, message.durable);
    out.unlessZero(tags.ack.credit, message.credit);
    if (message.isUnread) out.number(tags.ack.unread, 1);
    out.end(begun);
  } else if (message.kind === "heartbeatResponse") out.number(tags.follower.echo, message.n);
  else out.raw(toBinary(FollowerMessageSchema, create(FollowerMessageSchema, followerMessage(message))));
}

/** @throws {Error} The request is malformed. */
export function decodeRequest(bytes: Uint8Array): FromFollower {
  const from = new Reader(bytes);
  const messages: FollowerMessage[] = [];
  for (let one = from.message(tags.request.messages); one; one = from.message(tags.request.messages)) {
    messages.push(frequentOfFollower(one) ?? readFollowerMessage(fromBinary(FollowerMessageSchema, one.whole)));
  }
  const { at } = from;
  const receipt = from.number(tags.request.receipt) ?? 0;
  const atReserve = Boolean(from.number(tags.request.atReserve));
  if (from.isDone) return { messages, receipt, atReserve };
  const rest = fromBinary(SessionRequestSchema, bytes.subarray(at));
  for (const message of rest.messages) messages.push(readFollowerMessage(message));
  return { hello: rest.hello, messages, receipt: toPosition(rest.receipt, "receipt"), atReserve: rest.atReserve };
}

function frequentOfFollower(from: Reader): FollowerMessage | undefined {
  const n = from.number(tags.follower.echo);
  if (n !== undefined) return from.isDone ? { kind: "heartbeatResponse", n } : undefined;
  const group = from.number(tags.group) ?? 0;
  const term = from.number(tags.term) ?? 0;
  const ack = from.message(tags.follower.ack);
  if (!ack || !from.isDone) return undefined;
  const durable = ack.number(tags.ack.durable) ?? 0;
  const credit = ack.number(tags.ack.credit) ?? 0;
  const isUnread = Boolean(ack.number(tags.ack.unread));
  return ack.isDone ? { kind: "ack", group, term, durable, credit, isUnread } : undefined;
}

export function encodeResponse(
  messages: readonly LeaderMessage[],
  piece: MessageInitShape<typeof PieceSchema> | undefined,
  receipt: number,
  traces?: FollowerTraces,
): Uint8Array {
  const out = new FieldWriter();
  for (const message of messages) {
    const begun = out.begin(tags.response.messages);
    writeLeaderMessage(out, message, traces);
    out.end(begun);
  }
  if (piece) out.bytes(tags.response.piece, toBinary(PieceSchema, create(PieceSchema, piece)));
  out.unlessZero(tags.response.receipt, receipt);
  return out.finish();
}

/** Serializes a message that will be sent in pieces. */
export function encodeLeaderMessage(message: LeaderMessage, traces?: FollowerTraces): Uint8Array {
  const out = new FieldWriter();
  writeLeaderMessage(out, message, traces);
  return out.finish();
}

function writeLeaderMessage(out: FieldWriter, message: LeaderMessage, traces: FollowerTraces | undefined): void {
  const traced = message.kind === "batches" ? traces?.sending(message.group, message.batches) : undefined;
  if (message.kind === "batches" && !traced) {
    out.unlessZero(tags.group, message.group);
    out.unlessZero(tags.term, message.term);
    out.unlessZero(tags.leader.id, message.id);
    const begun = out.begin(tags.leader.batches);
    out.unlessZero(tags.batches.commit, message.commit);
    for (const { bytes } of message.batches) out.bytes(tags.batches.batches, bytes);
    out.end(begun);
  } else if (message.kind === "commit" && message.lagMs === 0) {
    out.unlessZero(tags.group, message.group);
    out.unlessZero(tags.term, message.term);
    out.number(tags.leader.commit, message.commit);
    out.number(tags.leader.lagMs, 0);
  } else if (message.kind === "heartbeat") {
    const begun = out.begin(tags.leader.beat);
    out.unlessZero(tags.beat.n, message.n);
    out.unlessZero(tags.beat.echoed, message.lastAcked);
    out.end(begun);
  } else out.raw(toBinary(LeaderMessageSchema, create(LeaderMessageSchema, leaderMessage(message, traced))));
}

/** @throws {Error} The response is malformed. */
export function decodeResponse(bytes: Uint8Array, reader: BatchReader): FromLeader {
  const from = new Reader(bytes);
  const messages: LeaderMessage[] = [];
  for (let one = from.message(tags.response.messages); one; one = from.message(tags.response.messages)) {
    messages.push(frequentOfLeader(one, reader) ?? decodeLeaderMessage(one.whole, reader));
  }
  const { at } = from;
  const receipt = from.number(tags.response.receipt) ?? 0;
  if (from.isDone) return { messages, receipt };
  const rest = fromBinary(SessionResponseSchema, bytes.subarray(at));
  for (const message of rest.messages) messages.push(readWithTraces(message, reader));
  return { messages, piece: rest.piece, receipt: toPosition(rest.receipt, "receipt") };
}

function frequentOfLeader(from: Reader, { batchOf }: BatchReader): LeaderMessage | undefined {
  const group = from.number(tags.group) ?? 0;
  const term = from.number(tags.term) ?? 0;
  const id = from.number(tags.leader.id) ?? 0;
  const sent = from.message(tags.leader.batches);
  if (sent) {
    const commit = sent.number(tags.batches.commit) ?? 0;
    const stored: Uint8Array[] = [];
    for (let one = sent.message(tags.batches.batches); one; one = sent.message(tags.batches.batches))
      stored.push(one.whole);
    return sent.isDone && from.isDone ? readBatches({ group, term, id, commit }, stored, batchOf) : undefined;
  }
  const commit = from.number(tags.leader.commit);
  if (commit !== undefined) {
    const lagMs = from.number(tags.leader.lagMs);
    return lagMs === 0 && from.isDone ? { kind: "commit", group, term, commit, lagMs } : undefined;
  }
  const beat = from.message(tags.leader.beat);
  if (!beat || !from.isDone) return undefined;
  const n = beat.number(tags.beat.n) ?? 0;
  const lastAcked = beat.number(tags.beat.echoed) ?? 0;
  return beat.isDone ? { kind: "heartbeat", n, lastAcked } : undefined;
}

/** @throws {Error} The message is malformed. */
export function decodeLeaderMessage(bytes: Uint8Array, reader: BatchReader): LeaderMessage {
  return readWithTraces(fromBinary(LeaderMessageSchema, bytes), reader);
}

function readWithTraces(sent: WireLeaderMessage, reader: BatchReader): LeaderMessage {
  const message = readLeaderMessage(sent, reader.batchOf);
  if (message.kind !== "batches" || sent.kind.case !== "batches") return message;
  for (const { index, traceparent } of sent.kind.value.traces)
    reader.traced?.(message, { index: Number(index), traceparent });
  return message;
}

/** Reads the fields of a message in an expected order. It stays in front of a field that is unexpected or malformed. */
class Reader {
  at: number;
  readonly #bytes: Uint8Array;
  readonly #start: number;
  readonly #end: number;

  constructor(bytes: Uint8Array, start = 0, end = bytes.length) {
    this.at = start;
    this.#bytes = bytes;
    this.#start = start;
    this.#end = end;
  }

  get isDone(): boolean {
    return this.at === this.#end;
  }

  get whole(): Uint8Array {
    return this.#bytes.subarray(this.#start, this.#end);
  }

  /** Reads at most 7 bytes of a varint, so the value is a safe integer. */
  number(tag: number): number | undefined {
    if (this.#bytes[this.at] !== tag) return undefined;
    const end = Math.min(this.#end, this.at + 8);
    for (let at = this.at + 1, value = 0, scale = 1; at < end; scale *= 128) {
      const byte = this.#bytes[at++] ?? 0;
      value += (byte & 0x7f) * scale;
      if (byte >= 0x80) continue;
      this.at = at;
      return value;
    }
    return undefined;
  }

  message(tag: number): Reader | undefined {
    const { at } = this;
    const length = this.number(tag);
    const isWhole = length !== undefined && this.at + length <= this.#end;
    this.at = isWhole ? this.at + length : at;
    return isWhole ? new Reader(this.#bytes, this.at - length, this.at) : undefined;
  }
}
