import "./cluster.css";
import { CircleAlert, CircleCheck, CircleHelp, Timer, TriangleAlert, Users } from "lucide-preact";
import type { VNode } from "preact";
import { counted, formatCount, formatRate } from "../../base/units.ts";
import { type Finding, isUp } from "../../cluster/diagnosis/findings.ts";
import type { LaggingConsumer, SlowStream } from "../../cluster/diagnosis/view.ts";
import { href, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Card, Figures, Page } from "../ui/layout.tsx";
import { Empty, Loaded, Notice } from "../ui/notice.tsx";
import { Table } from "../ui/table.tsx";
import { None } from "../ui/values.tsx";
import { type Measure, measured } from "./history.ts";
import { NodePage } from "./node-page.tsx";
import { type Condition, Dated, StreamLink } from "./node-parts.tsx";
import { Picture } from "./picture.tsx";
import { formatMs, RateCharts } from "./rate-charts.tsx";
import { type Snapshot, useSnapshot } from "./snapshot.ts";

/** Limit for the rows of the slowest streams, and of the lagging consumers. */
const rowsMax = 8;

export function ClusterView(): VNode {
  const { name } = useStore(route);
  return name === "" ? <ClusterPage /> : <NodePage id={name} />;
}

function ClusterPage(): VNode {
  const query = useSnapshot();
  return (
    <Page title="Cluster" actions={<code class="muted">{query.data?.view.cluster.id}</code>}>
      <Loaded query={query}>
        {(snapshot) => (
          <Dated snapshot={snapshot}>
            <KeyFigures {...snapshot} />
            <Picture {...snapshot} />
            {snapshot.view.findings.length > 0 && <Findings findings={snapshot.view.findings} />}
            <RateCharts points={snapshot.points} />
            <div class="cluster-pairs">
              <SlowStreams streams={snapshot.view.slowStreams.slice(0, rowsMax)} />
              <LaggingConsumers
                consumers={snapshot.view.laggingConsumers.slice(0, rowsMax)}
                isLed={snapshot.view.cluster.leader !== null}
              />
            </div>
          </Dated>
        )}
      </Loaded>
    </Page>
  );
}

function KeyFigures({ overview, view, points, isStale }: Snapshot): VNode {
  const latest = (measure: Measure, format: (value: number) => string) => {
    const value = measured(points.at(-1), measure);
    return isStale || value === undefined ? <None /> : format(value);
  };
  const { servers } = overview;
  // After a restart, gossip has not yet met the voters that are down.
  const known = new Set([...servers.map(({ id }) => id), ...overview.cluster.voters]);
  const { streams, systemStreams, streamsUnknown } = view.cluster;
  return (
    <Figures
      facts={{
        Health: <Health findings={isStale ? undefined : view.findings} />,
        "Nodes up": isStale ? (
          <None />
        ) : (
          <>
            {servers.filter((server) => isUp(overview, server)).length} <small>of {known.size}</small>
          </>
        ),
        Streams: streamsUnknown ? (
          "unknown"
        ) : (
          <>
            {formatCount(streams)} {systemStreams > 0 && <small>+ {formatCount(systemStreams)} system</small>}
          </>
        ),
        "Records/s in": latest("appendedRecordsPerS", formatRate),
        "Records/s out": latest("readRecordsPerS", formatRate),
        "Append latency": latest("meanAppendMs", formatMs),
      }}
    />
  );
}

function Health({ findings }: { readonly findings: readonly Finding[] | undefined }): VNode {
  const { tone = "", icon: Icon, text } = healthOf(findings);
  return (
    <span class={`cluster-health ${tone}`} role="status">
      <Icon size={18} />
      {text}
    </span>
  );
}

function healthOf(findings: readonly Finding[] | undefined): Condition {
  if (findings === undefined) return { tone: undefined, icon: CircleHelp, text: "Unknown" };
  const problems = findings.filter(({ severity }) => severity === "problem").length;
  if (problems > 0) return { tone: "bad", icon: CircleAlert, text: counted(problems, "problem") };
  if (findings.length > 0) return { tone: "warning", icon: TriangleAlert, text: counted(findings.length, "warning") };
  return { tone: "good", icon: CircleCheck, text: "Healthy" };
}

function Findings({ findings }: { readonly findings: readonly Finding[] }): VNode {
  return (
    <Card title="Findings" actions={<code class="muted">tailrace cluster status</code>}>
      <ul class="cluster-findings">
        {findings.map(({ severity, what, todo }, at) => (
          // The text contains durations, so it would be another key at each poll.
          <li key={at}>
            <Notice
              tone={severity === "problem" ? "bad" : "warning"}
              title={`${severity === "problem" ? "Problem" : "Warning"}: ${what}`}
            >
              {todo}
            </Notice>
          </li>
        ))}
      </ul>
    </Card>
  );
}

function SlowStreams({ streams }: { readonly streams: readonly SlowStream[] }): VNode {
  return (
    <Card title="Slowest streams" description="The longest append in the last 10 to 20 seconds" isFlush>
      {streams.length === 0 ? (
        <Empty icon={Timer} title="No recent appends" />
      ) : (
        <Table
          label="Slowest streams"
          rows={streams}
          keyOf={({ stream }) => stream}
          columns={[
            { title: "Stream", kind: "main", cell: ({ stream }) => <StreamLink stream={stream} /> },
            { title: "At node", isOptional: true, cell: ({ node }) => <a href={href("cluster", node)}>{node}</a> },
            { title: "Longest", kind: "number", cell: ({ longestAppendMs }) => formatMs(longestAppendMs) },
          ]}
        />
      )}
    </Card>
  );
}

interface LaggingProps {
  readonly consumers: readonly LaggingConsumer[];
  readonly isLed: boolean;
}

function LaggingConsumers({ consumers, isLed }: LaggingProps): VNode {
  return (
    <Card title="Lagging consumers" description="The cursors and groups with the largest lag, in records" isFlush>
      {consumers.length === 0 ? (
        <Empty icon={Users} title={isLed ? "No consumer lags" : "Unknown without a leader"} />
      ) : (
        <Table
          label="Lagging consumers"
          rows={consumers}
          keyOf={({ stream, kind, name }) => `${stream} ${kind} ${name}`}
          columns={[
            {
              title: "Consumer",
              kind: "main",
              cell: ({ stream, name }) => (
                <>
                  <StreamLink stream={stream} tab="consumers" text={name} /> <span class="muted">on {stream}</span>
                </>
              ),
            },
            { title: "Kind", isOptional: true, cell: ({ kind }) => kind },
            { title: "Lag", kind: "number", cell: ({ records }) => formatCount(records) },
          ]}
        />
      )}
    </Card>
  );
}
