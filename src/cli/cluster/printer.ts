/**
 * Formats a cluster's status as text or JSON.
 * @module
 */

import { counted } from "../../base/units.ts";
import { findingsOf, gossipState, observedState, stateName } from "../../cluster/diagnosis/findings.ts";
import { type Overview, unlistedVoters } from "../../cluster/diagnosis/overview.ts";
import {
  lagReasonName,
  lagWords,
  loadWords,
  roleName,
  roleWords,
  streamsWords,
} from "../../cluster/diagnosis/words.ts";
import { toExposures } from "../../wire/exposure.ts";
import { currentLevel, featuresUpTo, firstLevel, secondLevel, supportedLevels } from "../../wire/features.ts";
import { type Downgrade, type Server, ServerHealth, ServerState } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { toNotices } from "../../wire/notice.ts";
import { toPosition } from "../../wire/position.ts";
import { sentences } from "../common/failure.ts";
import { isoOf } from "../common/iso-of.ts";
import { onOneLine } from "../common/one-line.ts";
import { columns } from "../common/table.ts";

/** The findings, then a table of the nodes with their load and lag. */
export function statusText(overview: Overview, nowMs: number): string {
  const { cluster, servers } = overview;
  const findings = findingsOf(overview, nowMs);
  const unlisted = unlistedVoters(overview);
  const head = [
    `cluster ${cluster.id}`,
    counted(servers.length + unlisted.length, "node"),
    counted(cluster.voters.length, "voter"),
    `leader ${cluster.leader || "none"}`,
    streamsWords(cluster),
  ].join(", ");
  const findingLines = findings.map((finding) => `${finding.severity}: ${sentences(finding.what, finding.todo)}`);
  const rows = servers.map((server) => [
    server.id,
    server.region || "-",
    roleWords(server),
    observedState(overview, server, nowMs),
    loadWords(overview, server, "leads"),
    loadWords(overview, server, "holds"),
    lagWords(overview, server),
  ]);
  for (const id of unlisted)
    rows.push([id, "-", "voter", stateName(ServerState.UNSPECIFIED), "-", "unknown", "unknown"]);
  const table = columns([["ID", "REGION", "ROLE", "STATE", "LEADS", "HOLDS", "BEHIND"], ...rows]);
  const lines = [head, ...(findingLines.length === 0 ? ["nothing is wrong"] : findingLines), "", table];
  const isStandalone = servers.every(({ peerAddress }) => peerAddress === "");
  if (isFinalized(overview) === false && !isStandalone) lines.push("", finalizeReminder);
  if (cluster.downgrade && !isFinalized(overview)) lines.push("", ...downgradeLines(cluster.downgrade));
  return lines.map((line) => `${line}\n`).join("");
}

/** Not a warning: `--strict` must pass while an operator keeps the option of a downgrade. */
const finalizeReminder =
  "not finalized: the first use of a new feature fails while any node is down. " +
  'Once all nodes are upgraded, run "tailrace cluster finalize", which rules out a downgrade.';

/** Undefined if the nodes can't tell. */
function isFinalized({ cluster }: Overview): boolean | undefined {
  return cluster.downgrade?.blockedBy.includes(currentLevel);
}

const blockerWords = new Map<string, string>([
  ...supportedLevels.map((level) => [level, "the cluster was founded or finalized by a later version"] as const),
  ["pull", "a subscription for workers was set"],
  ["branches", "a stream was repaired, restored or recovered"],
  ["stream_quotas", "a quota for each stream was set"],
  ["start_offsets", "a stream was created with a start offset"],
  ["policy", "an access policy was set"],
  ["tokens", "an access token was created"],
  ["recover", "disks were declared lost by cluster recover"],
  ["view", 'the operation "view" was granted'],
  ["token_signers", "an access token was bound to its creator's key"],
  ["route_setters", "a dead-letter stream was bound to the caller that set it"],
  ["scopes", "a JWT with a scope was accepted"],
  ["many_streams", "the cluster has had more than 10,000 streams"],
  ["quotas", "a quota was set"],
  ["snapshots", "a snapshot was saved"],
  ["close_reasons", "a stream was closed as stopped, failed or abandoned"],
  ["key_backlogs", "a group skipped the records of a blocked key"],
  ["lifecycle", "a close, a lifetime, a content type, a writer sequence or defaults for a prefix were used"],
  ["writer_timeouts", "a writer timeout was set"],
  ["user_rules", 'a rule with a variable, an option or "contribute" was set'],
  ["forks", "a stream was forked"],
  ["archive", "an archive was used"],
  ["push_closes", "a subscription to closes was set"],
  ["push_counts", "a subscription was set with --count-unavailable"],
  ["push", "a subscription was set, or a record got a due time"],
]);

const secondReads = ["policy", "tokens", "recover"];
/** The releases after 0.1.0, newest first, and the features that they can read. They go by their commits. */
const laterReleases = [
  { version: "9bee538", reads: [...secondReads, ...featuresUpTo(secondLevel)] },
  { version: "5ff75ab", reads: [...secondReads, ...featuresUpTo(firstLevel)] },
  {
    version: "6d80f5e",
    reads: [
      ...secondReads,
      "view",
      "route_setters",
      "token_signers",
      "key_backlogs",
      "forks",
      "push",
      "many_streams",
      "archive",
      "lifecycle",
    ],
  },
  { version: "1e7a800", reads: secondReads },
];

/** Has a line for a later release only if a downgrade to it is not possible, and one line if that is true of all. */
function downgradeLines(downgrade: Downgrade): readonly string[] {
  const later = laterReleases.flatMap(({ version, reads }) => {
    const blockedBy = downgrade.blockedBy.filter((name) => !reads.includes(name));
    return blockedBy.length === 0 ? [] : { ...downgrade, version, blockedBy };
  });
  const [newest] = later;
  if (newest && later.length === laterReleases.length) return [downgradeWords({ ...newest, version: "any release" })];
  return [...later, downgrade].map(downgradeWords);
}

function downgradeWords({ version, blockedBy }: Downgrade): string {
  const reasons = [...new Set(blockedBy.map((name) => blockerWords.get(name) ?? `the feature "${name}" was used`))];
  const verdict = reasons.length === 0 ? "possible" : `not possible, because ${reasons.join(", and ")}`;
  return onOneLine(`downgrade to ${version}: ${verdict}`);
}

/** A table of the nodes and their addresses. */
export function membersText(servers: readonly Server[], nowMs: number): string {
  const rows = servers.map((server) => [
    server.id,
    server.region || "-",
    roleWords(server),
    gossipState(server, nowMs),
    server.version,
    server.apiUrl || "-",
    server.peerAddress || "-",
  ]);
  return columns([["ID", "REGION", "ROLE", "STATE", "VERSION", "API", "PEER"], ...rows]);
}

export function statusJson(overview: Overview, nowMs: number): object {
  const { cluster, servers, unreached } = overview;
  const { downgrade } = cluster;
  return {
    id: cluster.id,
    leader: cluster.leader === "" ? null : cluster.leader,
    term: toPosition(cluster.term, "term"),
    voters: cluster.voters,
    votersWanted: cluster.votersWanted,
    streams: toPosition(cluster.streams, "streams"),
    systemStreams: toPosition(cluster.systemStreams, "system_streams"),
    streamsUnknown: cluster.streamsUnknown,
    leaderless: toPosition(cluster.leaderless, "leaderless"),
    leaderlessStreams: cluster.leaderlessStreams.map(({ name, voters }) => ({ name, voters })),
    underReplicated: toPosition(cluster.underReplicated, "under_replicated"),
    underReplicatedStreams: cluster.underReplicatedStreams,
    isFinalized: isFinalized(overview),
    downgrade: downgrade && {
      version: downgrade.version,
      isPossible: downgrade.blockedBy.length === 0,
      blockedBy: downgrade.blockedBy,
    },
    servers: servers.map(serverJson),
    unreached: unreached.map(({ id, url, why }) => ({ id, url, why })),
    findings: findingsOf(overview, nowMs),
  };
}

export function serverJson(server: Server): object {
  const { id, apiUrl, peerAddress, region, isVoter, isLeader, version, state, stateSince, leadsStreams, lag } = server;
  return {
    id,
    apiUrl,
    peerAddress,
    region,
    role: roleName(server),
    isVoter,
    ...(server.isRemoved && { isRemoved: true }),
    isLeader,
    version,
    state: stateName(state),
    ...(stateSince && { stateSince: isoOf(stateSince) }),
    leads: toPosition(server.leads, "leads"),
    leadsStreams,
    holds: toPosition(server.holds, "holds"),
    health: healthNames.get(server.health) ?? "unknown",
    ...(server.healthReason === "" ? {} : { healthReason: server.healthReason }),
    ...(server.exposures.length === 0 ? {} : { exposures: toExposures(server.exposures) }),
    ...(server.notices.length === 0 ? {} : { notices: toNotices(server.notices) }),
    ...(server.copyAddress === "" ? {} : { copyAddress: server.copyAddress }),
    ...(server.blockedSerialNumber === "" ? {} : { blockedSerialNumber: server.blockedSerialNumber }),
    ...(lag && {
      lag: {
        stream: lag.stream,
        ...(lag.batches === undefined ? {} : { batches: toPosition(lag.batches, "batches") }),
        ...(lag.bytes === undefined ? {} : { bytes: toPosition(lag.bytes, "bytes") }),
        ...(lag.ms === undefined ? {} : { ms: toPosition(lag.ms, "ms") }),
        reason: lagReasonName(lag.reason),
        streams: toPosition(lag.streams, "streams"),
      },
    }),
  };
}

const healthNames = new Map<ServerHealth, string>([
  [ServerHealth.SERVING, "serving"],
  [ServerHealth.STARTING, "starting"],
  [ServerHealth.DEGRADED, "degraded"],
  [ServerHealth.STOPPING, "stopping"],
]);

/**
 * A node's actual role, which may differ from its `--role` flag. A node started as a voter may have no vote yet, and a
 * voter keeps its vote when it is restarted as an observer.
 */
