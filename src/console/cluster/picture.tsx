/**
 * The picture of a cluster: its regions as areas, and its nodes as cards in them.
 * @module
 */
import { MapPin } from "lucide-preact";
import type { VNode } from "preact";
import { counted, formatBytes } from "../../base/units.ts";
import { isUp } from "../../cluster/diagnosis/findings.ts";
import type { Overview } from "../../cluster/diagnosis/overview.ts";
import { isLagUnknown, isStuck, lagReasonName, loadWords } from "../../cluster/diagnosis/words.ts";
import { href } from "../core/route.ts";
import { Card } from "../ui/layout.tsx";
import { Meter, None } from "../ui/values.tsx";
import { ConditionBadge, conditionOf, diskUseOf, RoleIcon } from "./node-parts.tsx";
import type { ClusterNode, Snapshot } from "./snapshot.ts";

/** With more nodes, the cards are narrow. */
const wideCardsMax = 8;

export function Picture(snapshot: Snapshot): VNode {
  const { overview, nodes } = snapshot;
  const regions = [...new Set(nodes.map(({ server }) => server.region))].sort();
  const isStandalone = nodes.length === 1 && nodes[0]?.server.peerAddress === "";
  const description = isStandalone
    ? "A standalone node keeps one copy of each stream. To form a cluster, start it with --peer-listen, and other nodes with its address in --seeds."
    : votersText(overview);
  return (
    <Card title="Nodes" description={description} isFlush>
      <div class={`cluster-picture ${nodes.length > wideCardsMax ? "dense" : ""}`}>
        {regions.map((region) => (
          <Region
            key={region}
            name={region || (isStandalone ? "standalone" : "unknown region")}
            snapshot={snapshot}
            nodes={nodes.filter(({ server }) => server.region === region)}
          />
        ))}
      </div>
    </Card>
  );
}

function votersText(overview: Overview): string {
  const { voters, leader } = overview.cluster;
  const up = overview.servers.filter((server) => server.isVoter && isUp(overview, server));
  const needed = Math.floor(voters.length / 2) + 1;
  const isLed = up.length >= needed && up.some(({ id }) => id === leader);
  const leads = isLed ? `The leader is ${leader}.` : "No leader is known.";
  return `${up.length} of ${counted(voters.length, "voter")} up, ${needed} needed. ${leads}`;
}

interface RegionProps {
  readonly name: string;
  readonly snapshot: Snapshot;
  readonly nodes: readonly ClusterNode[];
}

function Region({ name, snapshot, nodes }: RegionProps): VNode {
  return (
    <section class="cluster-region" aria-label={`Region ${name}`} style={{ "--nodes": nodes.length }}>
      <header>
        <MapPin size={13} />
        <h3>{name}</h3>
        <span class="push">
          {nodes.filter(({ server }) => isUp(snapshot.overview, server)).length} of {nodes.length} up
        </span>
      </header>
      <ul>
        {nodes.map((node) => (
          <NodeCard key={node.id} snapshot={snapshot} node={node} />
        ))}
      </ul>
    </section>
  );
}

function NodeCard({ snapshot, node }: { readonly snapshot: Snapshot; readonly node: ClusterNode }): VNode {
  const { overview } = snapshot;
  const { id, role, server, usage } = node;
  const condition = conditionOf(snapshot, node);
  const disk = diskUseOf(usage);
  return (
    <li class="cluster-node" aria-label={`Node ${id}`} data-role={role} data-tone={condition.tone}>
      <header>
        <span class="cluster-role">
          <RoleIcon role={role} />
        </span>
        <div>
          <a href={href("cluster", id)} title={id}>
            {id}
          </a>
          <p>{role}</p>
        </div>
        {server.isSelf && <span class="cluster-self">this node</span>}
      </header>
      <div class="cluster-line">
        <ConditionBadge {...condition} />
        <span>{node.version}</span>
      </div>
      <dl>
        <div>
          <dt>Leads</dt>
          <dd>{loadWords(overview, server, "leads")}</dd>
        </div>
        <div>
          <dt>Holds</dt>
          <dd>{loadWords(overview, server, "holds")}</dd>
        </div>
        <div>
          <dt>Lag</dt>
          <dd>{lagText(overview, node) ?? <None />}</dd>
        </div>
      </dl>
      <div class="cluster-disk">
        <div class="cluster-line">
          <span>Disk {disk ? `${Math.floor(100 * disk.share)}%` : "–"}</span>
          <span>{usage?.diskAvailableBytes !== undefined && `${formatBytes(usage.diskAvailableBytes)} free`}</span>
        </div>
        <Meter share={disk?.share ?? 0} tone={disk?.tone} />
      </div>
    </li>
  );
}

/** Undefined if the lag is unknown. */
function lagText(overview: Overview, { server }: ClusterNode): string | undefined {
  const { lag } = server;
  if (lag?.batches) return counted(lag.batches, "batch", "batches");
  if (!isUp(overview, server) || isLagUnknown(overview, server) || isStuck(server)) return undefined;
  return lag === undefined ? "none" : lagReasonName(lag.reason);
}
