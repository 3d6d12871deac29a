/** The dashboard and the recording rules, in a Prometheus that scrapes a cluster. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { withClient } from "../../src/cli/common/connection.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";
import { needsPrometheus, Prometheus, rulesFile, shippedRules } from "./support/prometheus.ts";

interface Dashboard {
  readonly templating: { readonly list: readonly { name: string; type: string; query: string }[] };
  readonly panels: readonly {
    readonly title: string;
    readonly datasource?: { readonly uid: string };
    readonly targets?: readonly { readonly expr: string; readonly legendFormat: string }[];
  }[];
}

const file = new URL("../../deploy/observability/dashboard.json", import.meta.url);
const { templating, panels }: Dashboard = JSON.parse(fs.readFileSync(file, "utf8"));
const folder = temporaryFolder();
const variables: Record<string, string> = { job: "tailrace", namespace: ".*", instance: ".+", __rate_interval: "1m" };

test("the dashboard begins with the golden signals, and has no fixed data source", () => {
  const titles = panels.slice(0, 5).map(({ title }) => title.split(",")[0]);
  assert.deepEqual(titles, ["Golden signals", "Latency", "Traffic", "Errors", "Saturation"]);
  const { name } = templating.list.find(({ type }) => type === "datasource") ?? assert.fail("no such variable");
  for (const { targets, datasource } of panels) if (targets) assert.equal(datasource?.uid, `\${${name}}`);
});

test("each query and each recording rule returns data", { timeout: 400_000, ...needsPrometheus }, async () => {
  const ofVariables = templating.list.flatMap(({ query }) => /^label_values\((.*), \w+\)$/.exec(query)?.[1] ?? []);
  const recorded = shippedRules().groups.flatMap(({ rules }) => rules.flatMap(({ record }) => record ?? []));
  let pending = [
    ...panels.flatMap(({ targets = [] }) => targets),
    // `tailrace:node_missing` has no data here, because no node is missing. The alert tests cover that rule.
    ...[...ofVariables, ...recorded].flatMap((expr) =>
      expr === "tailrace:node_missing" ? [] : { expr, legendFormat: "" },
    ),
  ];
  assert.ok(pending.length > 30);
  await using receiver = await startPushReceiver();
  const args = [...pushArgs(folder), "--archive", temporaryFolder()];
  await withCluster({ nodes: 3, folder, args }, async (cluster) => {
    const prometheus = await Prometheus.start(folder, cluster.urls, { rules: rulesFile });
    const hasData = async ({ expr, legendFormat }: (typeof pending)[number]) => {
      const samples = await prometheus.query(
        expr.replace(/\$(\w+)/g, (_, name) => variables[name] ?? assert.fail(name)),
      );
      const labels = [...legendFormat.matchAll(/\{\{(\w+)\}\}/g)].map(([, label = ""]) => label);
      return samples.some(({ metric, value }) => Number.isFinite(Number(value[1])) && labels.every((l) => l in metric));
    };
    try {
      const allHaveData = async () => {
        await withClient(cluster.node("a").url, async ({ log, consumers, push }) => {
          await push.setSubscription({ name: "hook", streams: "orders", url: receiver.url, secret: receiver.secret });
          await log.append({ stream: "orders", records: [{}] });
          await consumers.commitCursor({ stream: "orders", cursor: "billing" });
          await consumers.receiveRecords({ stream: "orders", group: "mail" });
        });
        await new Promise((resolve) => setTimeout(resolve, 1_000));
        const found = await Promise.all(pending.map(hasData));
        pending = pending.filter((_, at) => !found[at]);
        return pending.length === 0;
      };
      await until(allHaveData, () => pending.map(({ expr }) => expr).join("\n"));
      const rules = await (await fetch(`${prometheus.url}/api/v1/rules`)).text();
      assert.doesNotMatch(rules, /"health":"err"/);
    } finally {
      await prometheus.close();
    }
  });
});
