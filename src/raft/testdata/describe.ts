/**
 * Describes messages and states in a line.
 * @module
 */
import { unreachable } from "../../base/assert.ts";
import { type Group, upstreamOf } from "../group.ts";
import type { FollowerMessage, LeaderMessage, RaftCall } from "../types.ts";
import { describeBatch, leaderName, shortName } from "./batches.ts";

/** Describes a message without its sender. */
export function describeMessage(message: FollowerMessage | LeaderMessage | RaftCall): string {
  const { kind } = message;
  switch (kind) {
    case "fetch": {
      const only = message.committedOnly ? " committed only" : message.leaving ? " leaving" : "";
      const { term, next, before, durable } = message;
      return `fetch term=${term} next=${next} before=${before.term} durable=${durable}${only}${message.voted ? " voted" : ""}`;
    }
    case "ack":
      return `ack term=${message.term} durable=${message.durable}`;
    case "unfetch":
      return `unfetch term=${message.term}`;
    case "badBatch":
      return `badBatch at ${message.index}`;
    case "heartbeatResponse":
      return `heartbeatResponse ${message.n}`;
    case "following":
      return `following term=${message.term} commit=${message.commit}`;
    case "batches":
      return `batches ${message.batches.map(describeBatch).join(" ")} commit=${message.commit}`;
    case "commit":
      return `commit term=${message.term} commit=${message.commit}`;
    case "diverged":
      return `diverged term=${message.term}: at term ${message.atTerm} end=${message.end}`;
    case "restart":
      return `restart term=${message.term} at ${message.base}`;
    case "notLeader":
      return `notLeader term=${message.term}: leader is ${leaderName(message.leader)}`;
    case "notYet":
    case "gone":
      return kind;
    case "disagree":
      return `disagree at ${message.index}`;
    case "heartbeat":
      return `heartbeat ${message.n}`;
    case "vote": {
      const { pre, term, last } = message;
      return `${pre ? "pre-vote" : "vote"}? term=${term} last=${last.term} end=${last.end}`;
    }
    case "voted": {
      const { pre, term, granted, leader } = message;
      const hint = leader === null ? "" : `: leader is ${leaderName(leader)}`;
      return `${pre ? "pre-vote" : "vote"} ${granted ? "granted" : "rejected"} term=${term}${hint}`;
    }
    case "lead":
      return `lead term=${message.term}`;
    case "stepUp":
      return `stepUp term=${message.term}`;
    case "outdated":
      return `outdated term=${message.term}`;
    default:
      return unreachable(kind);
  }
}

/** Describes the state of a replica. */
export function describeState(g: Group): string {
  const { term, log, self, floor } = g;
  const below = floor.index > 0 ? ` floor=${floor.term}:${floor.index}` : "";
  const durable = log.durable === log.end ? "" : ` durable=${log.durable}`;
  const base = log.base.index === 0 ? "" : ` base=${log.base.index}`;
  return `${shortName(self)} ${describeRole(g)} term=${term} end=${log.end}${durable}${base} commit=${log.commit}${below}`;
}

function describeRole(g: Group): string {
  const { role } = g;
  switch (role.kind) {
    case "follower":
    case "prospective": {
      const upstream = upstreamOf(g);
      if (!upstream) return role.kind;
      return `${role.kind} ${upstream.isAccepted ? "of" : "asking"} ${upstream.node}`;
    }
    case "candidate":
      return role.kind;
    case "leader":
      return role.transfer ? "leader in transfer" : role.kind;
    case "stopped":
      return role.why;
    default:
      return unreachable(role);
  }
}
