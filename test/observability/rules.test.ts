/** The rules agree with the runbook, the chart and the alert matrix, and are silent for a default node. */

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import { test } from "node:test";
import type { Command } from "commander";
import { createProgram } from "../../src/cli/program.ts";
import { connect } from "../../src/client/index.ts";
import { render, whyNoHelm } from "../deploy/kubernetes/support/chart.ts";
import { runOk } from "../support/backups.ts";
import { startCluster } from "../support/cluster.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { unless } from "../support/skip.ts";
import { withCluster } from "../support/with-cluster.ts";
import { needsPrometheus, rulesFile, shippedAlerts, shippedRules } from "./support/prometheus.ts";
import { Recording } from "./support/recording.ts";
import { append, Scenes, untilAll } from "./support/scene.ts";

const read = (file: string) => fs.readFileSync(new URL(file, import.meta.url), "utf8");
const runbook = read("../../docs/reference/runbook.md");
const scenes = new Scenes();
const timeout = 60_000;

test("promtool accepts the rules", { timeout, ...needsPrometheus }, () => {
  const { status, stdout, stderr } = spawnSync("promtool", ["check", "rules", "--lint-fatal", rulesFile]);
  assert.equal(status, 0, `${stdout}${stderr}`);
});

test("no alert fires for a default node: at its start, idle and with appends", scenes.options, async () => {
  await withCluster({ nodes: 1, standalone: true, start: 0, folder: scenes.folder() }, async (cluster) => {
    const node = cluster.node("a");
    const recording = new Recording([node]);
    node.start();
    await untilAll([node], /^tailrace_/m);
    await recording.scrape();
    await node.ready();
    await recording.hold(20);
    await recording.hold(20, () => Promise.all(Array.from({ length: 5 }, () => append(node, 10_000))));
    assert.deepEqual([...recording.alerts().keys()], []);
    // Checks that the recording can show a fault at all.
    await node.end("SIGKILL");
    await recording.hold(10);
    assert.deepEqual([...recording.alerts().keys()], ["TailraceScrapeFails a"]);
  });
});

test("an outage fires one alert, even if its target disappears or changes", scenes.options, async () => {
  await using cluster = await startCluster({ nodes: 1, standalone: true, folder: scenes.folder() });
  const node = cluster.node("a");
  const replaced = { id: "b", url: node.url, tls: node.tls };
  const outages = [() => [], () => [replaced], (minute: number) => (minute % 4 < 2 ? [node] : [])].map((targetsAt) => {
    return { targetsAt, recording: new Recording([node]) };
  });
  await untilAll([node], /^tailrace_streams_max/m);
  for (const { recording } of outages) await recording.scrape();
  await node.end("SIGKILL");
  for (const { recording, targetsAt } of outages) {
    while (recording.minute < 20) {
      recording.targets = targetsAt(recording.minute);
      await recording.scrape();
    }
    assert.deepEqual([...recording.alerts()], [["TailraceNoMetrics", 7]]);
  }
});

test("records that a subscription has missed fire an alert", scenes.options, async () => {
  await using receiver = await startPushReceiver();
  const alerts = await scenes.standalone({ args: pushArgs(scenes.folder()) }, async (node, recording) => {
    await using client = connect(node.url);
    const { push, log, streams } = client.services;
    await push.setSubscription({ name: "billing", streams: "missed", url: receiver.url });
    await push.pauseSubscription({ name: "billing" });
    await log.append({ stream: "missed", records: [{}] });
    await streams.deleteStream({ name: "missed" });
    await untilAll([node], /^tailrace_subscription_deleted_records\S+ 1$/m);
    await recording.hold(3);
  });
  assert.deepEqual([...alerts.keys()], ["TailraceSubscriptionMissedRecords"]);
});

test("a restored node fires an alert until its retention is resumed", scenes.options, async () => {
  await using cluster = await startCluster({ nodes: 1, standalone: true, folder: scenes.folder() });
  const [node, backup] = [cluster.node("a"), scenes.folder()];
  await append(node, 10);
  await runOk(node.url, ["backup", backup]);
  await node.end("SIGTERM");
  fs.rmSync(node.data, { recursive: true });
  await runOk("", ["restore", backup, node.data, "--node-id", "a"]);
  await cluster.start();
  const [paused, resumed] = [new Recording([node]), new Recording([node])];
  await paused.hold(20);
  assert.deepEqual([...paused.alerts().keys()], ["TailraceRetentionPaused"]);
  await runOk(node.url, ["streams", "resume-retention"]);
  await resumed.hold(20);
  assert.deepEqual([...resumed.alerts().keys()], []);
});

test("each alert has a fault in the matrix", () => {
  const matrix = ["alerts.long", "limits.long", "rules", "backup-age", "archive"]
    .map((name) => read(`./${name}.test.ts`))
    .join();
  const expected = new Set(matrix.match(/\bTailrace[A-Z]\w+/g));
  assert.deepEqual(
    [...expected].sort(),
    shippedAlerts()
      .map(({ alert }) => alert)
      .sort(),
  );
});

test("each alert has an entry in the runbook, with its severity and its delay", () => {
  const entries = runbook.split(/^## /m).slice(1);
  const alerts = shippedAlerts();
  assert.deepEqual(
    entries.map((entry) => entry.split("\n")[0]),
    alerts.map(({ alert }) => alert),
  );
  for (const [at, rule] of alerts.entries()) {
    const entry = entries[at] ?? "";
    const delay = rule.for === undefined ? "" : `, after ${rule.for.replace("m", " min")}`;
    assert.ok(entry.includes(`**Symptom** (${rule.labels?.["severity"]}${delay})`), entry);
    assert.match(entry, /\*\*Likely causes\.\*\*.*\*\*What to run\.\*\*.*\n {4}tailrace /s);
    assert.equal(rule.annotations?.["runbook"], `docs/reference/runbook.md#${rule.alert.toLowerCase()}`);
  }
});

test("the commands, flags and metrics of the runbook exist", () => {
  const program = createProgram(
    () => {},
    () => {},
  );
  const hasFlag = (command: Command, flag: string) => command.options.some(({ long }) => long === flag);
  for (const [line, rest = ""] of runbook.matchAll(/^ {4}tailrace (.*)$/gm)) {
    const words = rest.split(" ");
    let command = program;
    while (command.commands.length > 0) {
      const word = words.shift();
      command = command.commands.find((each) => each.name() === word) ?? assert.fail(line);
    }
    const { operands, unknown } = command.parseOptions(words);
    assert.deepEqual(unknown, [], line);
    const { registeredArguments: expected } = command;
    assert.ok(operands.length >= expected.filter(({ required }) => required).length, line);
    assert.ok(operands.length <= expected.length || expected.at(-1)?.variadic, line);
  }
  const serve = program.commands.find((each) => each.name() === "serve") ?? assert.fail();
  for (const [, flag = ""] of runbook.matchAll(/`(--[\w-]+)/g))
    assert.ok(flag === "--server" || hasFlag(serve, flag), flag);
  const metrics = read("../../docs/reference/metrics.md");
  for (const [name] of runbook.matchAll(/\btailrace_\w+/g))
    assert.match(metrics, new RegExp(`^\\| \`${name}[\`{]`, "m"));
});

test("the chart installs the same rules", { timeout, ...unless(whyNoHelm === undefined, whyNoHelm ?? "") }, () => {
  const rulesOf = (values: Record<string, unknown>) => render(values).filter(({ kind }) => kind === "PrometheusRule");
  assert.deepEqual(rulesOf({}), []);
  const [rule] = rulesOf({ prometheusRule: { enabled: true, labels: { release: "prometheus" } } });
  assert.deepEqual(rule?.spec, shippedRules());
  assert.equal(rule?.metadata.labels["release"], "prometheus");
});
