/**
 * `tailrace archive status`.
 * @module
 */
import { counted, formatBytes, formatDuration } from "../../base/units.ts";
import { plainLocation } from "../../model/archive-location.ts";
import {
  type ArchiveNode,
  ArchiveStanding,
  type GetArchiveStatusResponse,
} from "../../wire/gen/tailrace/v1/archive_pb.ts";
import type { ClientOptions } from "../common/declare.ts";
import { exitCodes } from "../common/exit.ts";
import { sentences } from "../common/failure.ts";
import { isoOf } from "../common/iso-of.ts";
import { onOneLine } from "../common/one-line.ts";
import { printResult } from "../common/output.ts";
import { columns } from "../common/table.ts";
import { withArchive } from "./call.ts";

/** A node answers within 5 s. */
const statusMaxMs = 10_000;

const splitHint = "Copy all objects to one of the locations, then restart all nodes with that one.";

const standings: Readonly<Record<ArchiveStanding, string>> = {
  [ArchiveStanding.UNSPECIFIED]: "unknown",
  [ArchiveStanding.OWNED]: "owned",
  [ArchiveStanding.ADOPTABLE]: "adoptable",
  [ArchiveStanding.FOREIGN]: "foreign",
  [ArchiveStanding.ABSENT]: "absent",
};

type Report = ReturnType<typeof reportOf>;

/** Resolves with the exit code. */
export async function archiveStatus(options: ClientOptions): Promise<number> {
  const status = await withArchive(options.server, (archive) =>
    archive.getArchiveStatus({}, { timeoutMs: statusMaxMs }),
  );
  const report = reportOf(status);
  await printResult(options, report, textOf(report));
  return report.problems.length > 0 ? exitCodes.failed : exitCodes.ok;
}

function reportOf(status: GetArchiveStatusResponse) {
  const nodes = status.nodes.map(nodeReportOf);
  return {
    clusterId: status.clusterId,
    inUse: status.inUse,
    problems: problemsOf(status),
    archivedBytes: nodes.reduce((sum, { archivedBytes }) => sum + archivedBytes, 0),
    lastSweep: nodes
      .flatMap(({ lastSweep }) => lastSweep ?? [])
      .sort()
      .at(-1),
    nodes,
  };
}

function nodeReportOf(node: ArchiveNode) {
  return {
    id: node.nodeId,
    answered: node.failure === "",
    location: node.location || undefined,
    standing: standings[node.standing] ?? "unknown",
    owner: node.ownerClusterId || undefined,
    archivedBytes: Number(node.archivedBytes),
    isCounting: node.isCounting,
    backlogStreams: Number(node.backlogStreams),
    backlogBytes: Number(node.backlogBytes),
    lagMs: Number(node.lagMs),
    errors: node.problems.map(({ activity, message, time }) => ({ activity, message, time: time && isoOf(time) })),
    lastSweep: node.lastSweep && isoOf(node.lastSweep),
    cachedBytes: Number(node.cachedBytes),
    cacheMaxBytes: Number(node.cacheMaxBytes),
  };
}

/** Nodes with the same problem share an entry. */
function problemsOf({ nodes, inUse }: GetArchiveStatusResponse): { nodes: string[]; message: string }[] {
  const isWanted = inUse || nodes.some(({ location }) => location !== "");
  const locations = new Set(nodes.flatMap(({ location }) => (location === "" ? [] : plainLocation(location))));
  const isSplit = inUse && locations.size > 1;
  const isOwned = nodes.some(({ standing }) => standing === ArchiveStanding.OWNED);
  const messagesOf = ({ failure, location, standing, obstacle, problems }: ArchiveNode): string[] => {
    if (failure !== "") return [sentences(`No answer: ${failure}`, 'See "tailrace cluster status"')];
    if (location === "") return isWanted ? ["There is no --archive. Restart with the same one on all nodes."] : [];
    if (isSplit) return [`--archive is ${plainLocation(location)}, but not on all nodes. ${splitHint}`];
    if (isOwned && standing === ArchiveStanding.ADOPTABLE)
      return [`${location} is not the archive that the other nodes own, but a copy. Check its mount or endpoint.`];
    // An obstacle explains the errors of all activities.
    return obstacle === "" ? problems.map(({ message }) => message) : [obstacle];
  };
  const byMessage = new Map<string, string[]>();
  for (const node of nodes)
    for (const message of messagesOf(node)) byMessage.set(message, [...(byMessage.get(message) ?? []), node.nodeId]);
  return [...byMessage].map(([message, ids]) => ({ nodes: ids, message }));
}

function textOf({ clusterId, inUse, problems, archivedBytes, lastSweep, nodes }: Report): string {
  const problemLines = problems.map(({ nodes: ids, message }) => onOneLine(`problem on ${ids.join(", ")}: ${message}`));
  const locations = new Set(nodes.flatMap(({ location }) => (location === undefined ? [] : plainLocation(location))));
  if (locations.size === 0) return [...problemLines, 'no archive: "tailrace serve --archive" gives one'].join("\n");
  const owners = [...new Set(nodes.flatMap(({ owner }) => owner ?? []))];
  const ownerText = owners.map((id) => `${id} (${id === clusterId ? "this" : "another"} cluster)`).join(", ");
  const isComplete = nodes.every(({ location, isCounting }) => location !== undefined && !isCounting);
  const facts = columns([
    ["location", [...locations].join(", ")],
    ["owner", ownerText || noOwnerText({ inUse, nodes })],
    ["archived", `${isComplete ? "" : "at least "}${formatBytes(archivedBytes)}`],
    ["last sweep", lastSweep ?? "-"],
  ]);
  const table = columns([["NODE", "STANDING", "BACKLOG", "LAG", "CACHE", "LAST ERROR"], ...nodes.map(rowOf)]);
  return [problemLines.join("\n"), facts, table].filter((part) => part !== "").join("\n\n");
}

function noOwnerText({ inUse, nodes }: Pick<Report, "inUse" | "nodes">): string {
  if (!inUse) return "none: no stream has had a local retention";
  return nodes.some(({ standing }) => standing === "adoptable") ? "none: it is a backup's copy" : "unknown";
}

function rowOf(node: Report["nodes"][number]): string[] {
  if (node.location === undefined) return [node.id, node.answered ? "no archive" : "no answer", "-", "-", "-", "-"];
  const isIdle = node.backlogStreams === 0;
  return [
    node.id,
    node.standing,
    isIdle ? "-" : `${formatBytes(node.backlogBytes)} in ${counted(node.backlogStreams, "stream")}`,
    isIdle ? "-" : formatDuration(node.lagMs),
    `${formatBytes(node.cachedBytes)} of ${formatBytes(node.cacheMaxBytes)}`,
    node.errors.map(({ activity, time }) => `${activity} at ${time}`).join(", ") || "-",
  ];
}
