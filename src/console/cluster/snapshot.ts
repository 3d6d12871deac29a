/**
 * Polls the reports of all nodes. The history belongs to the page, so it outlasts the view.
 * @module
 */
import { useEffect, useState } from "preact/hooks";
import { assembleReports, namesMax, type Overview } from "../../cluster/diagnosis/overview.ts";
import type { AskedActivity, NodeView, View } from "../../cluster/diagnosis/view.ts";
import type { Server } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import type { GetNodeReportsResponse, NodeReport } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import { toMicros } from "../../wire/timestamp.ts";
import { api } from "../core/api.ts";
import { isOnline } from "../core/caller.ts";
import { isVisible, liveMs, type Query, type RequestOptions, useQuery } from "../core/query.ts";
import { useStore } from "../core/store.ts";
import { History, type Point } from "./history.ts";

export interface Snapshot {
  readonly overview: Overview;
  readonly view: View;
  /** Ordered by id. */
  readonly nodes: readonly ClusterNode[];
  readonly points: readonly Point[];
  /** The page's node has failed to answer since this snapshot, so the cluster may have changed in any way. */
  readonly isStale: boolean;
  /** These reports took long, or the next ones do. A node that stalls takes its own silence for that of its peers. */
  readonly isLate: boolean;
}

export interface ClusterNode extends NodeView {
  readonly server: Server;
}

/** Limit for the listed streams that a node leads. */
export const shownNamesMax = 50;
/** A view that appears reuses a younger snapshot, because a rate over a shorter time is mostly noise. */
const sampleMinMs = 1_000;
/** Twice the time for which a node waits for its peers. */
const lateMs = 3_000;

const history = new History();
let latest: { readonly atMs: number; readonly snapshot: Snapshot } | undefined;
let wantsAllNames = false;

export function useSnapshot(): Query<Snapshot> {
  const { data, error } = useQuery(loadSnapshot, [], { everyMs: liveMs });
  const isStale = !useStore(isOnline) || error !== undefined;
  const [overdue, setOverdue] = useState<Snapshot>();
  const isShown = useStore(isVisible);
  useEffect(() => {
    const timer = isShown ? setTimeout(() => setOverdue(data), liveMs + lateMs) : undefined;
    return () => clearTimeout(timer);
  }, [data, isShown]);
  return { data: data && { ...data, isStale, isLate: data.isLate || data === overdue }, error };
}

async function loadSnapshot(call: RequestOptions): Promise<Snapshot> {
  if (latest !== undefined && performance.now() - latest.atMs < sampleMinMs) return latest.snapshot;
  const askedAtMs = performance.now();
  const { reports, now } = await loadReports(call);
  const isLate = performance.now() - askedAtMs > lateMs;
  const overview = assembleReports(reports);
  // The times of the nodes' states are by the called node's clock.
  const atMs = now === undefined ? Date.now() : toMicros(now, "now") / 1000;
  const activities = new Map(reports.map((report) => [report.nodeId, activityIn(report)]));
  const view = history.add({ atMs, overview, activities }, Date.now());
  const nodes = view.nodes.flatMap((node) =>
    overview.servers.filter(({ id }) => id === node.id).map((server) => ({ ...node, server })),
  );
  const snapshot = { overview, view, nodes, points: history.points, isStale: false, isLate };
  latest = { atMs: performance.now(), snapshot };
  return snapshot;
}

/** Long lists of names make large responses. The findings need them only while streams lack a leader or replicas. */
async function loadReports(call: RequestOptions): Promise<GetNodeReportsResponse> {
  const hasAllNames = wantsAllNames;
  const response = await api.debug.getNodeReports({ namesMax: hasAllNames ? namesMax : shownNamesMax }, call);
  wantsAllNames = response.reports.some(
    ({ status }) => status?.cluster?.leaderless || status?.cluster?.underReplicated,
  );
  return wantsAllNames && !hasAllNames ? await loadReports(call) : response;
}

function activityIn({ activity, failure }: NodeReport): AskedActivity {
  return activity === undefined ? { ok: false, why: failure } : { ok: true, value: activity };
}
