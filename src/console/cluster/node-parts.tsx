/**
 * Displays that the picture and a node's page share.
 * @module
 */

import { CircleCheck, CircleHelp, CircleX, Crown, Eye, type LucideIcon, Server, TriangleAlert } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { isUp } from "../../cluster/diagnosis/findings.ts";
import type { Overview } from "../../cluster/diagnosis/overview.ts";
import type { Usage } from "../../cluster/diagnosis/view.ts";
import { ServerHealth, ServerState } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { useMay } from "../core/caller.ts";
import { href } from "../core/route.ts";
import { Notice, type Tone } from "../ui/notice.tsx";
import { Badge, localTime } from "../ui/values.tsx";
import type { ClusterNode, Snapshot } from "./snapshot.ts";

export interface Condition {
  readonly tone: Tone | undefined;
  readonly icon: LucideIcon;
  readonly text: string;
}

const healthWords: Partial<Record<ServerHealth, string>> = {
  [ServerHealth.DEGRADED]: "degraded",
  [ServerHealth.STARTING]: "starting",
  [ServerHealth.STOPPING]: "stopping",
};

export function conditionOf({ overview, isStale }: Snapshot, node: ClusterNode): Condition {
  const reported = reportedCondition(overview, node);
  return isStale ? { tone: undefined, icon: CircleHelp, text: `was: ${reported.text}` } : reported;
}

/** Combines a node's gossip state, its health, and whether it answered. */
function reportedCondition(overview: Overview, { server, state }: ClusterNode): Condition {
  // A node that can't be reached is "no answer" to `cluster status` until it is dead. The picture shows each step.
  if (server.state === ServerState.SUSPECT) return { tone: "warning", icon: CircleHelp, text: "suspect" };
  if (!isUp(overview, server)) return { tone: "bad", icon: CircleX, text: state };
  const trouble = healthWords[server.health] ?? (overview.answered.has(server.id) ? undefined : "no answer");
  if (trouble === undefined && server.state === ServerState.ALIVE)
    return { tone: "good", icon: CircleCheck, text: state };
  return { tone: "warning", icon: TriangleAlert, text: trouble ?? state };
}

export function ConditionBadge({ tone, icon: Icon, text }: Condition): VNode {
  return (
    <Badge tone={tone}>
      <Icon size={12} />
      {text}
    </Badge>
  );
}

export function RoleIcon({ role }: { readonly role: string }): VNode {
  const Icon = role === "leader" ? Crown : role === "observer" ? Eye : Server;
  return <Icon size={16} />;
}

/** Shows a stale snapshot in grey, below its time. It stays in view because it has the other nodes' addresses. */
export function Dated({
  snapshot,
  children,
}: {
  readonly snapshot: Snapshot;
  readonly children: ComponentChildren;
}): VNode {
  const atMs = snapshot.points.at(-1)?.atMs;
  return (
    <div class={`stack ${snapshot.isStale ? "cluster-stale" : ""}`}>
      {snapshot.isStale && atMs !== undefined && (
        <Notice tone="info" title={`Last known state, from ${localTime(new Date(atMs)).slice(0, 19)}`} />
      )}
      {snapshot.isLate && !snapshot.isStale && (
        <Notice tone="warning" title="This node is slow to answer">
          If the node is overloaded, it may misjudge itself and the others. Compare with the console of another node.
        </Notice>
      )}
      {children}
    </div>
  );
}

export interface DiskUse {
  /** The part of the volume that appends can't use, from 0 to 1. */
  readonly share: number;
  readonly tone: Tone | undefined;
}

const diskWarningShare = 0.8;
const diskProblemShare = 0.95;

/** Undefined if the node didn't answer, or is too old to report the size of its volume. */
export function diskUseOf(usage: Usage | undefined): DiskUse | undefined {
  if (usage?.diskAvailableBytes === undefined || !usage.diskSizeBytes) return undefined;
  const share = 1 - usage.diskAvailableBytes / usage.diskSizeBytes;
  return { share, tone: share >= diskProblemShare ? "bad" : share >= diskWarningShare ? "warning" : undefined };
}

export interface StreamLinkProps {
  readonly stream: string;
  readonly tab?: "consumers";
  /** Default: the stream's name. */
  readonly text?: string;
}

/** Plain text for a caller who may observe the cluster, but not open that page. */
export function StreamLink({ stream, tab, text = stream }: StreamLinkProps): VNode {
  const may = useMay();
  const isOffered = !stream.startsWith("_") && may(tab === undefined ? "view" : "read", stream);
  return isOffered ? <a href={href("streams", stream, { tab })}>{text}</a> : <span>{text}</span>;
}
