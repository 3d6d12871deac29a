/**
 * Converts messages of the replication core to and from their wire format.
 * @module
 */

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import type { Epochs } from "../model/epochs.ts";
import { invalidField } from "../model/errors.ts";
import type { BatchTrace } from "../model/trace.ts";
import type { Hello } from "../raft/inputs.ts";
import type { Batch, FollowerMessage, LeaderMessage, PreviousBatch, RaftCall } from "../raft/types.ts";
import {
  type Before as BeforeMessage,
  type CallSchema,
  type FollowerMessageSchema,
  type Hello as HelloMessage,
  HelloSchema,
  type LeaderMessageSchema,
  type Call as WireCall,
  type FollowerMessage as WireFollowerMessage,
  type LeaderMessage as WireLeaderMessage,
} from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { epochsMessage } from "./epochs.ts";
import { checkReplica, unknownKind } from "./message-checks.ts";

/** The handshake that starts a session. */
export function helloMessage(
  clusterId: string,
  { from, disk, incarnation, number }: Hello,
  own?: Epochs,
): HelloMessage {
  const counts = { incarnation: fromPosition(incarnation), number: fromPosition(number) };
  const epochs = epochsMessage(own);
  return create(HelloSchema, { clusterId, nodeId: from, diskId: disk, ...counts, takesPieces: true, epochs });
}

/** @throws {TailraceError} `invalid_field`. */
export function readHello({ nodeId, diskId, incarnation, number }: HelloMessage): Hello {
  const counts = { incarnation: toPosition(incarnation, "incarnation"), number: toPosition(number, "number") };
  return { from: nodeId, disk: diskId, ...counts };
}

/** Whether the sender ignores all batches that are sent for its earlier fetches of the group. */
export function endsFetch(
  message: FollowerMessage,
): message is Extract<FollowerMessage, { kind: "fetch" | "unfetch" }> {
  return message.kind === "fetch" || message.kind === "unfetch";
}

export function followerMessage(message: FollowerMessage): MessageInitShape<typeof FollowerMessageSchema> {
  if (message.kind === "heartbeatResponse") return { kind: { case: "echo", value: fromPosition(message.n) } };
  const group = fromPosition(message.group);
  const term = fromPosition(message.term);
  switch (message.kind) {
    case "fetch": {
      const { replica, committedOnly, leaving } = message;
      const value = {
        id: fromPosition(message.id),
        replica,
        next: fromPosition(message.next),
        before: beforeMessage(message.before),
        durable: fromPosition(message.durable),
        credit: fromPosition(message.credit),
        committedOnly,
        leaving,
        voted: message.voted === true,
      };
      return { group, term, kind: { case: "fetch", value } };
    }
    case "ack": {
      const value = {
        durable: fromPosition(message.durable),
        credit: fromPosition(message.credit),
        unread: message.isUnread === true,
      };
      return { group, term, kind: { case: "ack", value } };
    }
    case "unfetch":
      return { group, term, kind: { case: "unfetch", value: {} } };
    case "badBatch":
      return { group, term, kind: { case: "badBatch", value: fromPosition(message.index) } };
  }
}

/** @throws {TailraceError} `invalid_field`. */
export function readFollowerMessage(message: WireFollowerMessage): FollowerMessage {
  const group = toPosition(message.group, "group");
  const term = toPosition(message.term, "term");
  switch (message.kind.case) {
    case "fetch": {
      const { id, replica, next, before, durable, credit, committedOnly, leaving, voted } = message.kind.value;
      checkReplica(replica, "replica");
      const place = { id: toPosition(id, "id"), replica, next: toPosition(next, "next"), before: readBefore(before) };
      const held = { durable: toPosition(durable, "durable"), credit: toPosition(credit, "credit") };
      return { kind: "fetch", group, term, ...place, ...held, committedOnly, leaving, voted };
    }
    case "ack": {
      const { durable, credit, unread } = message.kind.value;
      return {
        kind: "ack",
        group,
        term,
        durable: toPosition(durable, "durable"),
        credit: toPosition(credit, "credit"),
        isUnread: unread,
      };
    }
    case "unfetch":
      return { kind: "unfetch", group, term };
    case "badBatch":
      return { kind: "badBatch", group, term, index: toPosition(message.kind.value, "bad_batch") };
    case "echo":
      return { kind: "heartbeatResponse", n: toPosition(message.kind.value, "echo") };
    case undefined:
      throw unknownKind();
  }
}

export function leaderMessage(
  message: LeaderMessage,
  traced?: readonly BatchTrace[],
): MessageInitShape<typeof LeaderMessageSchema> {
  if (message.kind === "heartbeat") {
    const value = { n: fromPosition(message.n), echoed: fromPosition(message.lastAcked) };
    return { kind: { case: "beat", value } };
  }
  const group = fromPosition(message.group);
  if (message.kind === "notYet") return { group, kind: { case: "notYet", value: {} } };
  if (message.kind === "gone") return { group, kind: { case: "gone", value: {} } };
  const term = fromPosition(message.term);
  switch (message.kind) {
    case "following":
      return {
        group,
        term,
        id: fromPosition(message.id),
        kind: { case: "following", value: fromPosition(message.commit) },
        leads: message.leads ?? false,
        unconfirmedEnd: fromPosition(message.unconfirmedEnd ?? 0),
        lagMs: lagMessage(message.lagMs),
      };
    case "batches": {
      const batches = message.batches.map(({ bytes }) => bytes);
      const traces = traced?.map(({ index, traceparent }) => ({ index: fromPosition(index), traceparent }));
      const value = { commit: fromPosition(message.commit), batches, ...(traces && { traces }) };
      return { group, term, id: fromPosition(message.id), kind: { case: "batches", value } };
    }
    case "commit":
      return {
        group,
        term,
        kind: { case: "commit", value: fromPosition(message.commit) },
        lagMs: lagMessage(message.lagMs),
      };
    case "diverged": {
      const value = { atTerm: fromPosition(message.atTerm), end: fromPosition(message.end) };
      return { group, term, id: fromPosition(message.id), kind: { case: "diverged", value } };
    }
    case "restart": {
      const value = { base: fromPosition(message.base), before: beforeMessage(message.before) };
      return { group, term, id: fromPosition(message.id), kind: { case: "restart", value } };
    }
    case "notLeader":
      return { group, term, kind: { case: "notLeader", value: message.leader ?? "" } };
    case "disagree":
      return { group, term, kind: { case: "disagree", value: fromPosition(message.index) } };
  }
}

/** Parses a batch. Returns undefined if it is malformed. */
export type BatchOf = (bytes: Uint8Array, group: number) => Batch | undefined;

/** @throws {TailraceError} `invalid_field`. */
export function readLeaderMessage(message: WireLeaderMessage, batchOf: BatchOf): LeaderMessage {
  const group = toPosition(message.group, "group");
  const term = toPosition(message.term, "term");
  const id = toPosition(message.id, "id");
  const { kind } = message;
  switch (kind.case) {
    case "following": {
      const committed = { commit: toPosition(kind.value, "following"), ...readLag(message) };
      const unconfirmedEnd = toPosition(message.unconfirmedEnd, "unconfirmed_end");
      const leader = { ...(message.leads && { leads: true }), ...(unconfirmedEnd > 0 && { unconfirmedEnd }) };
      return { kind: "following", group, term, id, ...committed, ...leader };
    }
    case "batches": {
      const commit = toPosition(kind.value.commit, "commit");
      return readBatches({ group, term, id, commit }, kind.value.batches, batchOf);
    }
    case "commit":
      return { kind: "commit", group, term, commit: toPosition(kind.value, "commit"), ...readLag(message) };
    case "diverged": {
      const { atTerm, end } = kind.value;
      return { kind: "diverged", group, term, id, atTerm: toPosition(atTerm, "at_term"), end: toPosition(end, "end") };
    }
    case "restart": {
      const { base, before } = kind.value;
      return { kind: "restart", group, term, id, base: toPosition(base, "base"), before: readBefore(before) };
    }
    case "notLeader":
      return { kind: "notLeader", group, term, leader: kind.value === "" ? null : kind.value };
    case "notYet":
      return { kind: "notYet", group };
    case "gone":
      return { kind: "gone", group };
    case "disagree":
      return { kind: "disagree", group, term, index: toPosition(kind.value, "disagree") };
    case "beat":
      return {
        kind: "heartbeat",
        n: toPosition(kind.value.n, "n"),
        lastAcked: toPosition(kind.value.echoed, "echoed"),
      };
    case undefined:
      throw unknownKind();
  }
}

/** Parses batches up to the first malformed one. */
export function readBatches(
  { group, term, id, commit }: Record<"group" | "term" | "id" | "commit", number>,
  stored: readonly Uint8Array[],
  batchOf: BatchOf,
): LeaderMessage {
  const batches: Batch[] = [];
  const message = { kind: "batches", group, term, id, commit, batches } as const;
  for (const bytes of stored) {
    const batch = batchOf(bytes, group);
    if (!batch) return { ...message, bad: (batches.at(-1)?.index ?? -2) + 1 };
    batches.push(batch);
  }
  return message;
}

export function callMessage(call: RaftCall): MessageInitShape<typeof CallSchema> {
  const { from, to } = call;
  const header = { group: fromPosition(call.group), term: fromPosition(call.term), from, to };
  switch (call.kind) {
    case "vote": {
      const { pre, last } = call;
      const value = { pre, lastTerm: fromPosition(last.term), lastEnd: fromPosition(last.end) };
      return { ...header, kind: { case: "vote", value } };
    }
    case "voted": {
      const { pre, granted, leader } = call;
      const value = { pre, asked: fromPosition(call.asked), granted, leader: leader ?? "" };
      return { ...header, kind: { case: "voted", value } };
    }
    case "lead":
      return { ...header, kind: { case: "lead", value: {} } };
    case "stepUp":
      return { ...header, kind: { case: "stepUp", value: {} } };
    case "outdated":
      return { ...header, kind: { case: "outdated", value: {} } };
  }
}

/** @throws {TailraceError} `invalid_field`. */
export function readCall(call: WireCall): RaftCall {
  const { from, to, kind } = call;
  // A vote for `from` is stored, so the name must be valid. `to` is never stored, only compared, so it needs no check.
  checkReplica(from, "from");
  const header = { group: toPosition(call.group, "group"), term: toPosition(call.term, "term"), from, to };
  switch (kind.case) {
    case "vote": {
      const { pre, lastTerm, lastEnd } = kind.value;
      const last = { term: toPosition(lastTerm, "last_term"), end: toPosition(lastEnd, "last_end") };
      return { kind: "vote", ...header, pre, last };
    }
    case "voted": {
      const { pre, asked, granted, leader } = kind.value;
      return {
        kind: "voted",
        ...header,
        pre,
        asked: toPosition(asked, "asked"),
        granted,
        leader: leader === "" ? null : leader,
      };
    }
    case "lead":
    case "stepUp":
    case "outdated":
      return { kind: kind.case, ...header };
    case undefined:
      throw unknownKind();
  }
}

const unknownLagMs = 2 ** 32 - 1;

function lagMessage(lagMs: number | undefined): number | undefined {
  return lagMs && Math.min(Math.ceil(lagMs), unknownLagMs);
}

function readLag({ lagMs }: WireLeaderMessage): { lagMs?: number } {
  if (lagMs === undefined) return {};
  return { lagMs: lagMs === unknownLagMs ? Number.POSITIVE_INFINITY : lagMs };
}

function beforeMessage({ term, digest }: PreviousBatch): { term: bigint; digest: Uint8Array } {
  return { term: fromPosition(term), digest };
}

function readBefore(before: BeforeMessage | undefined): PreviousBatch {
  if (before?.digest.length !== 32)
    throw invalidField("before", "its digest is missing or not 32 bytes long", "Send a complete message");
  return { term: toPosition(before.term, "before.term"), digest: before.digest };
}
