import { Layers, ServerOff } from "lucide-preact";
import type { VNode } from "preact";
import { formatBytes, formatCount, formatDuration } from "../../base/units.ts";
import { isUp } from "../../cluster/diagnosis/findings.ts";
import { isLagUnknown, lagWords, loadWords } from "../../cluster/diagnosis/words.ts";
import { href } from "../core/route.ts";
import { Card, Facts, Figures, Page } from "../ui/layout.tsx";
import { Empty, Loaded, Notice } from "../ui/notice.tsx";
import { Badge, Meter, None } from "../ui/values.tsx";
import { ConditionBadge, conditionOf, Dated, diskUseOf, StreamLink } from "./node-parts.tsx";
import { RateCharts } from "./rate-charts.tsx";
import { type ClusterNode, type Snapshot, shownNamesMax, useSnapshot } from "./snapshot.ts";

export function NodePage({ id }: { readonly id: string }): VNode {
  const query = useSnapshot();
  const node = query.data?.nodes.find((each) => each.id === id);
  const badges = query.data && node && (
    <>
      <ConditionBadge {...conditionOf(query.data, node)} />
      <Badge>{node.role}</Badge>
      {node.server.isSelf && <Badge tone="info">this node</Badge>}
    </>
  );
  return (
    <Page title={`Node ${id}`} trail={[{ text: "Cluster", href: href("cluster") }]} badges={badges}>
      <Loaded query={query}>{(snapshot) => (node ? <Details snapshot={snapshot} node={node} /> : <NoNode />)}</Loaded>
    </Page>
  );
}

function Details({ snapshot, node }: { readonly snapshot: Snapshot; readonly node: ClusterNode }): VNode {
  const { overview, points } = snapshot;
  const { server, usage, rates, error } = node;
  const isCaughtUp = isUp(overview, server) && !isLagUnknown(overview, server);
  return (
    <Dated snapshot={snapshot}>
      {error !== undefined && <Notice tone="warning" title={`Node ${node.id} reports no figures: ${error}`} />}
      {server.healthReason !== "" && <Notice tone="warning" title={server.healthReason} />}
      <Figures
        facts={{
          CPU: rates ? `${rates.cpuPercent.toFixed(0)}%` : <None />,
          Memory: usage ? formatBytes(usage.residentBytes) : <None />,
          Connections: usage ? formatCount(usage.connections) : <None />,
          Tails: usage ? formatCount(usage.tails) : <None />,
          Uptime: usage ? formatDuration(usage.uptimeMs) : <None />,
        }}
      />
      <div class="cluster-pairs">
        <Card title="Details">
          <Facts
            facts={{
              Region: server.region || <None />,
              Version: node.version || <None />,
              "API address": server.apiUrl ? <code>{server.apiUrl}</code> : <None />,
              "Peer address": server.peerAddress ? <code>{server.peerAddress}</code> : <None />,
              Streams: `leads ${loadWords(overview, server, "leads")}, holds ${loadWords(overview, server, "holds")}`,
              Lag: server.lag ? lagWords(overview, server) : isCaughtUp ? "none" : <None />,
              Disk: <Disk usage={usage} />,
            }}
          />
        </Card>
        <LedStreams node={node} />
      </div>
      <RateCharts points={points} node={node.id} />
    </Dated>
  );
}

function Disk({ usage }: { readonly usage: ClusterNode["usage"] }): VNode {
  if (usage?.diskAvailableBytes === undefined) return <None />;
  const use = diskUseOf(usage);
  return (
    <div class="cluster-disk">
      {formatBytes(usage.diskAvailableBytes)} free for appends
      {usage.diskSizeBytes !== undefined && `, of ${formatBytes(usage.diskSizeBytes)}`}
      {use && <Meter {...use} />}
    </div>
  );
}

function LedStreams({ node: { server, leads } }: { readonly node: ClusterNode }): VNode {
  const names = server.leadsStreams.slice(0, shownNamesMax).sort();
  const more = leads - names.length;
  return (
    <Card title="Streams that it leads">
      {names.length === 0 ? (
        <Empty icon={Layers} title="It leads no stream" />
      ) : (
        <ul class="cluster-names row">
          {names.map((name) => (
            <li key={name}>
              <StreamLink stream={name} />
            </li>
          ))}
        </ul>
      )}
      {more > 0 && <p class="muted">and {formatCount(more)} more</p>}
    </Card>
  );
}

function NoNode(): VNode {
  return (
    <Card isFlush>
      <Empty icon={ServerOff} title="The cluster has no such node">
        <a href={href("cluster")}>See all nodes</a>
      </Empty>
    </Card>
  );
}
