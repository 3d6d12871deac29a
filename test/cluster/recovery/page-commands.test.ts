/** Runs the documented commands for operating and recovering a cluster, each in the situation that it is meant for. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { withClient } from "../../../src/cli/common/connection.ts";
import { type Server, ServerState } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { eventually } from "../../support/eventually.ts";
import type { ServerProcess } from "../../support/node-process.ts";
import { host, needsLoopbackHosts, PageShell } from "../../support/page-shell.ts";
import { pushArgs } from "../../support/push-node.ts";
import { startPushReceiver } from "../../support/push-receiver.ts";
import { needsPrograms } from "../../support/tools.ts";
import { until } from "../../support/until.ts";

const options = { ...needsPrograms("curl"), timeout: 300_000, ...needsLoopbackHosts };
const shell = new PageShell();
const run = shell.run.bind(shell);
/** The status fails during an election, and a change of voters is rejected until all of them have responded. */
const runWhenStable = (...args: Parameters<typeof run>) => eventually(() => run(...args));
const pushFlags = pushArgs(shell.folder).join(" ");
const nodes = new Map<string, ServerProcess>();
const urlOf = (id: string) => `http://${host("abcde".indexOf(id) + 1)}:8400`;
shell.env["TAILRACE_SERVER"] = urlOf("a");

test("docs/guide/cluster.md: three nodes form a cluster", options, async () => {
  for (const id of "abc") launch(id);
  await untilHealthy();
  shell.sh("echo one | tailrace append orders");
  await runWhenStable("reference/cluster.md", "tailrace cluster status");
  assert.match(run("reference/cluster.md", "tailrace cluster members"), /^a .*\nb .*\nc /m);
  await runWhenStable("reference/cluster.md", "tailrace cluster transfer", { NODE: "a" });
  assert.match(run("reference/cluster.md", "curl HOST/v1/cluster", { HOST: urlOf("b") }), /"c"/);
  assert.doesNotMatch(await runWhenStable("reference/upgrades.md", "tailrace cluster status"), /downgrade/);
  assert.match(run("reference/upgrades.md", "tailrace cluster finalize"), /rules out a downgrade/);
});

test("docs/reference/runbook.md and docs/reference/tracing.md: a running cluster is examined", options, async () => {
  for (const command of [
    "cluster status",
    "cluster members",
    "streams ls",
    "config show",
    "acl show",
    "debug bundle",
    "archive status",
    "archive check",
  ]) {
    await runWhenStable("reference/runbook.md", `tailrace ${command}`);
  }
  run("reference/runbook.md", "tailrace debug profile", { NODE: "b --for 1s" });
  run("reference/tracing.md", "tailrace debug profile --node", { n2: "c", "30s": "1s" });
  run("reference/tracing.md", "tailrace debug heap", { n2: "c" });
  run("reference/tracing.md", "tailrace debug log-level debug");
  run("reference/tracing.md", "tailrace debug log-level warn", { n1: "a" });
  for (const [command, shown] of [
    ["cluster status --watch", "leader"],
    ["top", "LEADS"],
  ] as const) {
    const watcher = shell.start("reference/runbook.md", `tailrace ${command}`);
    await until(() => watcher.output().includes(shown), watcher.output.bind(watcher));
    await watcher.end("SIGKILL");
  }
  await runWhenStable("reference/runbook.md", "tailrace cluster transfer --from", { NODE: "b" });

  const STREAM = "scratch";
  shell.sh(`tailrace streams create ${STREAM}`);
  for (const flag of ["age", "bytes"])
    run("reference/runbook.md", `tailrace streams set STREAM --retention-${flag}`, { STREAM });
  run("reference/runbook.md", "tailrace streams describe", { STREAM });
  for (const flag of [" --dry-run", ""]) run("reference/runbook.md", `tailrace streams resume-retention${flag}`);
  run("reference/runbook.md", "tailrace streams rm", { STREAM });
  run("reference/runbook.md", "tailrace streams defaults set", { PREFIX: "scratch/" });

  shell.sh("tailrace backup backups");
  for (const command of ["backup PLACE --list", "backup PLACE", "restore PLACE --check"]) {
    run("reference/runbook.md", `tailrace ${command}`, { PLACE: "backups" });
  }

  run("reference/runbook.md", "tailrace certs init");
  for (const verb of ["show", "renew"])
    run("reference/runbook.md", `tailrace certs ${verb}`, { FILE: "certs/server.crt" });
});

test("docs/reference/runbook.md: a halted subscription is examined and resumed", options, async () => {
  await using receiver = await startPushReceiver({ answer: () => 410 });
  const NAME = "billing";
  const settings = `--from earliest --secret ${receiver.secret} --dead-letters failed --deliveries 1`;
  shell.sh(`tailrace streams create failed && tailrace push set ${NAME} orders ${receiver.url} ${settings}`);
  await until(() => run("reference/runbook.md", "tailrace push show", { NAME }).includes("410 Gone"));

  receiver.answer = ({ stream }) => (stream === "orders" ? 500 : 204);
  run("reference/runbook.md", "tailrace push resume", { NAME });
  await until(() => shell.sh("tailrace read failed") === "one\n");
  run("reference/runbook.md", "tailrace push replay", { NAME });
  await until(() => receiver.requests.at(-1)?.stream === "failed");
  assert.match(run("reference/runbook.md", "tailrace push ls"), /billing/);
  shell.sh(`tailrace push rm ${NAME}`);
});

test("docs/reference/cluster-recovery.md: a node that lost its disk comes back under its name", options, async () => {
  await loseDisks("b");
  launch("b");
  await untilHealthy();
  assert.equal(shell.sh(`tailrace read orders --server ${urlOf("b")} --consistency linearizable`), "one\n");
});

test("docs/reference/cluster-nodes.md: a lost host is replaced", options, async () => {
  await loseDisks("c");
  launch("d");
  await nodes.get("d")?.ready(urlOf("d"));
  await runWhenStable("reference/cluster-nodes.md", "tailrace cluster remove c");
  await runWhenStable("reference/cluster-nodes.md", "tailrace cluster add d");
  await untilHealthy();
});

test("docs/reference/cluster-recovery.md: replicas on lost disks are given up", options, async () => {
  launch("e");
  await nodes.get("e")?.ready(urlOf("e"));
  for (const page of ["reference/cluster.md", "reference/runbook.md"]) {
    await runWhenStable(page, "tailrace cluster add", { NODE: "e" });
    await runWhenStable(page, "tailrace cluster remove", { NODE: "e" });
  }
  await untilHealthy();
  // One of these streams has its only replica on d.
  const streams = Array.from({ length: 6 }, (_, at) => `single-${at}`);
  await withClient(urlOf("a"), async (client) => {
    for (const name of streams) await client.streams.createStream({ name, settings: { replicationFactor: 1n } });
  });
  await loseDisks("d", "e");
  const isLostAndListed = ({ id, state }: Server) =>
    "de".includes(id) && (state === ServerState.ALIVE || state === ServerState.SUSPECT);
  await withClient(urlOf("a"), ({ cluster }) =>
    until(async () => !(await cluster.getServers({})).servers.some(isLostAndListed)),
  );

  run("reference/runbook.md", "tailrace cluster recover", { NODE: "d" });
  run("reference/cluster.md", "tailrace cluster recover", { "[NODE...]": "d" });
  // The cluster can't tell whether the removed node c took a stream with it.
  const early = shell.sh(
    shell.command("reference/cluster-recovery.md", "tailrace cluster recover d e --save-plan"),
    [1],
  );
  assert.match(early, /single-.*waiting for c/);
  assert.match(shell.sh(nextIn(early)), /run "tailrace cluster recover --plan plan\.json"/);
  assert.match(run("reference/cluster-recovery.md", "tailrace cluster recover --plan"), /^single-.* recovered$/m);
  for (const stream of streams) shell.sh(`echo again | tailrace append ${stream}`);
});

test(
  "docs/reference/cluster-recovery.md and docs/guide/cluster.md: the last node grows into a new cluster",
  options,
  async () => {
    await loseDisks("b");
    assert.equal(await nodes.get("a")?.end("SIGTERM"), 0);
    assert.match(run("reference/cluster-recovery.md", "tailrace inspect DIR", { DIR: "a" }), /orders/);
    for (const command of ["verify", "repair"]) run("reference/runbook.md", `tailrace ${command} DIR`, { DIR: "a" });
    // The findings depend on the machine.
    assert.match(
      shell.sh(shell.command("reference/runbook.md", "tailrace doctor --data", { DIR: "a" }), [0, 1]),
      /data-folder/,
    );
    const planned = run("reference/cluster-recovery.md", "tailrace repair DIR --alone --save-plan", { DIR: "a" });
    assert.equal(nextIn(planned), "tailrace repair --alone a --plan plan.json");
    run("reference/cluster-recovery.md", "tailrace repair DIR --alone --plan", { DIR: "a" });

    const grow = (id: string, flags: string) => {
      const start = `tailrace serve --data /var/lib/tailrace --listen ${flags}`;
      nodes.set(id, shell.start("guide/cluster.md", start, { "/var/lib/tailrace": id }));
    };
    const first = "10.0.0.1:8400 --peer-listen 10.0.0.1:8401";
    grow("a", first);
    await nodes.get("a")?.ready(urlOf("a"));
    shell.sh(`tailrace streams resume-retention --server ${urlOf("a")}`);
    assert.match(shell.sh("tailrace cluster status"), /1 of 3 voters after a repair.*Start the other nodes/);
    grow("b", "10.0.0.2");
    grow("c", "10.0.0.3");
    await untilHealthy();
    await nodes.get("a")?.end("SIGTERM");
    grow("a", `${first} --seeds`);
    await untilHealthy();
    assert.equal(shell.sh(`tailrace read orders --server ${urlOf("c")} --consistency linearizable`), "one\n");
  },
);

test("docs/reference/cluster-nodes.md: a voter is added and removed", options, async () => {
  const page = "reference/cluster-nodes.md";
  const streams = Array.from({ length: 8 }, (_, at) => `spread-${at}`);
  for (const stream of streams) shell.sh(`echo kept | tailrace append ${stream}`);
  await join("d");
  await runWhenStable(page, "tailrace cluster add d");
  await until(() => streamsHeldBy("d") > 0);
  assert.match(shell.sh("tailrace cluster status", [0, 1]), /There are 4 voters/);

  await runWhenStable(page, "tailrace cluster remove d");
  await until(() => streamsHeldBy("d") === 0);
  assert.equal(await nodes.get("d")?.end("SIGTERM"), 0);
  nodes.delete("d");
  await untilHealthy();
  for (const stream of streams) assert.equal(shell.sh(`tailrace read ${stream} --consistency linearizable`), "kept\n");
});

test("docs/reference/cluster-nodes.md: an observer is added and retired", options, async () => {
  await join("e");
  assert.match(shell.sh("tailrace cluster members"), /^e +sjc +observer /m);
  assert.equal(shell.sh(`tailrace read orders --server ${urlOf("e")} --consistency linearizable`), "one\n");
  assert.equal(await nodes.get("e")?.end("SIGTERM"), 0);
  nodes.delete("e");
  await untilHealthy();
});

test("every tailrace command in the blocks of these pages has run", options, () => {
  // test/guide.test.ts runs the commands for a cluster on one machine.
  assert.deepEqual(
    shell.notRun("guide/cluster.md").filter((command) => command.includes("10.0.0.")),
    [],
  );
  // test/project/page-commands.test.ts runs these.
  const isForStandalone = /tracing\.md tailrace serve /;
  assert.deepEqual(
    shell
      .notRun(
        "reference/cluster.md",
        "reference/cluster-nodes.md",
        "reference/cluster-recovery.md",
        "reference/upgrades.md",
        "reference/runbook.md",
        "reference/tracing.md",
      )
      .filter((command) => !isForStandalone.test(command)),
    [],
  );
});

/** Starts a node with the command from "Start three nodes" in docs/guide/cluster.md. */
function launch(id: string): void {
  const address = new URL(urlOf(id)).hostname;
  const own = { "/var/lib/tailrace": id, "--node-id a": `--node-id ${id} ${pushFlags}`, "10.0.0.1:": `${address}:` };
  nodes.set(id, shell.start("guide/cluster.md", "tailrace serve --data /var/lib/tailrace --node-id", own));
}

/** Starts a node with its command from docs/reference/cluster-nodes.md, and waits until it is ready. */
async function join(id: string): Promise<void> {
  const start = `tailrace serve --data /var/lib/tailrace --node-id ${id}`;
  const node = shell.start("reference/cluster-nodes.md", start, { "/var/lib/tailrace": id });
  nodes.set(id, node);
  await node.ready(urlOf(id));
}

/** The node's column HOLDS in the status, or NaN if the status lacks it. */
function streamsHeldBy(id: string): number {
  const status = shell.sh(shell.command("reference/cluster-nodes.md", "tailrace cluster status"), [0, 1]);
  const rows = status.split("\n").map((line) => line.split(/ {2,}/));
  const column = rows.find(([first]) => first === "ID")?.indexOf("HOLDS") ?? -1;
  return Number(rows.find(([first]) => first === id)?.[column]);
}

/** The last command that an output names. */
function nextIn(output: string): string {
  return [...output.matchAll(/run "(tailrace .*?)"/g)].at(-1)?.[1] ?? assert.fail(output);
}

async function loseDisks(...ids: readonly string[]): Promise<void> {
  for (const id of ids) {
    await nodes.get(id)?.end("SIGKILL");
    nodes.delete(id);
    shell.sh(`rm -r ${id}`);
  }
}

/** Waits until all running nodes are ready, three of them vote, and the status has no finding. */
async function untilHealthy(): Promise<void> {
  for (const [id, node] of nodes) await node.ready(urlOf(id));
  let status = "";
  const isHealthy = () => {
    status = shell.sh("tailrace cluster status --json", [0, 1]);
    const { voters, findings } = JSON.parse(status || "{}");
    return voters?.length === 3 && findings.length === 0;
  };
  await until(isHealthy, () => status);
}
