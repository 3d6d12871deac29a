/**
 * The words for a node's role and lag and for the numbers of streams, shared by the command line and the console.
 * @module
 */

import { counted, formatCount, formatDuration } from "../../base/units.ts";
import { LagReason, type Server, ServerHealth, ServerRole } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { isOnNewDisk, type Overview } from "./overview.ts";

export function roleWords(server: Server): string {
  if (server.isLeader) return "leader";
  if (server.isVoter) return "voter";
  if (server.isRemoved && server.role !== ServerRole.OBSERVER) return "not a voter (removed)";
  return server.role === ServerRole.VOTER ? "not a voter" : roleName(server);
}

const roleNames = new Map<ServerRole, string>([
  [ServerRole.VOTER, "voter"],
  [ServerRole.OBSERVER, "observer"],
]);

export function roleName({ role }: Server): string {
  return roleNames.get(role) ?? "unknown";
}

export interface StreamCounts {
  readonly streams: number | bigint;
  readonly systemStreams: number | bigint;
  readonly streamsUnknown: boolean;
}

/** System streams are mentioned because the nodes lead and hold them too: `5 streams + 1 system`. */
export function streamsWords({ streams, systemStreams, streamsUnknown }: StreamCounts): string {
  if (streamsUnknown) return "streams unknown";
  return counted(streams, "stream") + (systemStreams > 0 ? ` + ${formatCount(systemStreams)} system` : "");
}

/** The streams that a node leads or holds. Both numbers follow from the catalogue, which may describe an earlier disk. */
export function loadWords(overview: Overview, server: Server, load: "leads" | "holds"): string {
  return overview.cluster.streamsUnknown || isOnNewDisk(overview, server.id) ? "unknown" : formatCount(server[load]);
}

export function lagReasonName(reason: LagReason): string {
  if (reason === LagReason.NOT_FOLLOWING) return "not following";
  return reason === LagReason.SLOW ? "slow" : "catching up";
}

/** A degraded node, such as one with a full disk, doesn't catch up by itself. */
export function isStuck({ lag, health }: Server): boolean {
  return lag?.reason === LagReason.UNSPECIFIED && health === ServerHealth.DEGRADED;
}

export function lagWords(overview: Overview, server: Server): string {
  const { lag } = server;
  if (lag === undefined) return isLagUnknown(overview, server) ? "unknown" : "-";
  const { stream, batches, ms, reason } = lag;
  const amount = [
    ...(batches === undefined ? [] : [counted(batches, "batch", "batches")]),
    ...(ms === undefined || ms === 0n ? [] : [formatDuration(Number(ms))]),
  ].join(", ");
  return `${stream}:${amount === "" ? "" : ` ${amount}`} (${isStuck(server) ? "degraded" : lagReasonName(reason)})`;
}

/** A node that is starting may not fetch yet, and only an observer itself knows which streams it doesn't fetch. */
export function isLagUnknown(overview: Overview, { id, lag, role, health }: Server): boolean {
  if (lag !== undefined) return false;
  const isSilentObserver = role === ServerRole.OBSERVER && !overview.answered.has(id);
  return health === ServerHealth.STARTING || isOnNewDisk(overview, id) || isSilentObserver;
}
