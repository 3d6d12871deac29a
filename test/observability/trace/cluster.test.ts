/** Traces and logs of three processes: one on each runtime. `npm test` runs the first as the executable. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { after, test } from "node:test";
import { startCluster } from "../../support/cluster.ts";
import { cliCommand } from "../../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../../support/runtimes.ts";
import { until } from "../../support/until.ts";
import {
  checkForwardedAppend,
  replicatedBatch,
  rolesOf,
  stream,
  untilAllAppend,
  withRoles,
} from "./support/forwarded-append.ts";
import { startReceiver } from "./support/receiver.ts";
import { callerSpan, grpcClient, logLines, records, restAppend, treeOf } from "./support/traces.ts";

const slow = { timeout: 180_000 };
compileForNode();
const receiver = await startReceiver();
const args = ["--trace-endpoint", receiver.url, "--trace-sample-ratio", "0", "--log-level", "debug"];
const commands = runtimePrograms.map(({ runtime, program }) => ({
  program: runtime === "node" || (runtime === "deno" && hasDeno) ? program : cliCommand,
  args: [...args, "--trace-headers", `x-runtime=${runtime}%2C1`],
}));
const cluster = await startCluster({ nodes: commands });
await untilAllAppend(cluster);

after(async () => {
  await cluster.close();
  await receiver.close();
  removeCompiled();
});

test("a forwarded, replicated append leaves one trace over three processes", slow, async () => {
  await checkForwardedAppend(cluster, receiver);
  const senders = new Set(receiver.requests.map(({ headers }) => headers["x-runtime"]));
  assert.deepEqual([...senders].sort(), ["bun,1", "deno,1", "node,1"]);
});

test("each append of a forwarded AppendStream has its spans", slow, async () => {
  const roles = await rolesOf(cluster);
  const caller = callerSpan();
  const { client, close } = grpcClient(roles.entry.url);
  const requests = async function* () {
    for (const value of ["a", "b"]) yield { stream, records: records(value) };
  };
  for await (const _ of client.appendStream(requests(), caller));
  close();

  const append = ["    append at leader", ...replicatedBatch.map((line) => `      ${line}`)];
  const expected = [
    "LogService/AppendStream at entry",
    ...["  append at entry", "  append at entry", "  forward at entry, peer leader"],
    ...["  LogService/AppendStream at leader, peer entry", ...append, ...append].map((line) => `  ${line}`),
  ];
  await until(() => receiver.trace(caller.traceId).length >= expected.length);
  assert.deepEqual(treeOf(receiver.trace(caller.traceId), caller.spanId, withRoles(roles)), expected);
});

test("a forwarded request has the same ids in the logs of both nodes, even if it isn't sampled", slow, async () => {
  const { entry, leader } = await rolesOf(cluster);
  const caller = callerSpan("00");
  const requestId = (await restAppend(entry.url, stream, caller.headers)).headers.get("tailrace-request-id");

  const found = [entry, leader].map(({ process }) =>
    process.until("it logged the call", () =>
      logLines(process.output()).find((line) => line["requestId"] === requestId),
    ),
  );
  const lines = (await Promise.all(found)).map(({ rpc, traceId, peer, code }) => ({ rpc, traceId, peer, code }));
  assert.deepEqual(lines, [
    { rpc: "rest/append", traceId: caller.traceId, peer: undefined, code: "ok" },
    { rpc: "LogService/Append", traceId: caller.traceId, peer: entry.id, code: "ok" },
  ]);
});

test("every line of a node's log, from its start to its stop, follows the schema in the docs", slow, async () => {
  const page = fs.readFileSync(new URL("../../../docs/reference/tracing.md", import.meta.url), "utf8");
  const rows = [...page.matchAll(/^\| `(\w+)` \| (string|number|object) \| ([^|]+) \|/gm)];
  const types = new Map(rows.map(([, name, type]) => [name, type]));
  const namesOn = (lines: string) => rows.filter((row) => row[3] === lines).map(([, name = ""]) => name);
  assert.deepEqual(namesOn("all"), ["level", "time", "pid", "hostname", "msg"]);

  const endings = await Promise.all(cluster.nodes.map(({ process }) => process.end("SIGTERM")));
  assert.deepEqual(endings, [0, 0, 0]);
  const lines = cluster.nodes.flatMap(({ process }) => logLines(process.output()));
  assert.ok(lines.some((line) => "durationMs" in line && "rpc" in line));
  for (const line of lines) {
    const shown = JSON.stringify(line);
    const required = [...namesOn("all"), ...("rpc" in line ? ["requestId"] : [])];
    for (const name of required) assert.ok(name in line, `${name} is missing in ${shown}`);
    for (const [name, value] of Object.entries(line)) {
      assert.match(name, /^[a-z][a-zA-Z0-9]*$/, shown);
      if (types.has(name)) assert.equal(typeof value, types.get(name), `${name} in ${shown}`);
      else assert.ok(!("requestId" in line), `${name} is not in the docs: ${shown}`);
    }
    assert.equal(new Date(String(line["time"])).toISOString(), line["time"]);
  }
});
