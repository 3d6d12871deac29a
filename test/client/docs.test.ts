/**
 * docs/reference/client*.md and docs/reference/consumers.md: each of their examples, run verbatim except for the
 * address.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { shellWord } from "../../src/base/shell-word.ts";
import { connect, json } from "../../src/client/index.ts";
import { check, run, stepsIn } from "../support/console-steps.ts";
import { cliCommand, type NodeProcess, ServerProcess, startNode } from "../support/node-process.ts";
import { needsPrograms } from "../support/tools.ts";
import { until } from "../support/until.ts";
import { createWebApp } from "../support/web-app.ts";

const pageOf = (name: string) => fs.readFileSync(new URL(`../../docs/reference/${name}`, import.meta.url), "utf8");
const blocksOf = (page: string) => [...page.matchAll(/```(\w+)\n(.*?)```/gs)].map(([, , code = ""]) => code);
const [first = "", once, piped, fenced, managed, listed, ...moreWriting] = blocksOf(pageOf("client.md"));
const [lastTen, cursor, prefix, ...moreReading] = blocksOf(pageOf("client-reading.md"));
const [worker, pattern, batches, ...moreWorkers] = blocksOf(pageOf("client-workers.md"));
const [overHttp2, overGrpc, stockClient, ...moreRuntimes] = blocksOf(pageOf("client-runtimes.md"));
const consumers = pageOf("consumers.md");

const folder = createWebApp();
let node: NodeProcess;
before(async () => {
  node = await startNode({ data: path.join(folder, "data") });
});
after(() => node.end("SIGTERM"));

const atNode = (text = "") => text.replaceAll("http://127.0.0.1:8400", node.url);

/** Runs a program until it has printed these lines. */
async function assertPrints(parts: readonly (string | undefined)[], lines: readonly string[]): Promise<void> {
  const file = path.join(folder, "example.ts");
  fs.writeFileSync(file, atNode(parts.join("\n")));
  const program = new ServerProcess([process.execPath, file], { env: { NO_COLOR: "1" } });
  await until(() => program.output().split("\n").length > lines.length || program.ending !== undefined);
  await program.end("SIGKILL");
  assert.deepEqual(program.output().trimEnd().split("\n"), lines);
}

/** The beginning of the first example, and the definitions that the other examples assume. */
const beginning = `${first.split("\n\n").slice(0, 2).join("\n")}
const bill = ({ id }) => console.log("billed", id);
const { signal } = new AbortController();
const nextInOutbox = () => ({ sequence: 0, order: { id: 8, total: 1 } });
const removeFromOutbox = (sequence) => console.log("removed", sequence);`;

test("every example has a test", () => {
  assert.deepEqual([...moreWriting, ...moreReading, ...moreWorkers, ...moreRuntimes], []);
  assert.equal(blocksOf(consumers).length, 5);
});

test("the client appends and follows", () => assertPrints([first], ["0 12.5"]));

test("values are piped into a stream", () => {
  const printing = 'for await (const { offset } of tailrace.stream("copy").read({ follow: true })) console.log(offset)';
  return assertPrints([beginning, piped, printing], ["0"]);
});

test("a program that runs twice appends once", async () => {
  for (const _ of [1, 2]) await assertPrints([beginning, once], ["removed 0"]);
});

test("a fence admits only the appends with its token", () => {
  const printing = `await ledger.append("late").catch(({ reason }) => console.log(reason));
    console.log((await ledger.describe()).nextOffset);`;
  return assertPrints([beginning, fenced, printing], ["FENCED", "1"]);
});

test("a stream is configured and listed", () => {
  const printing = "console.log((await orders.describe()).settings.retentionAgeMs)";
  return assertPrints([beginning, managed, listed, printing], ["orders false", "86400000"]);
});

test("a reader gets the last records", () => assertPrints([beginning, lastTen], ["0 7", "1 8"]));

test("a reader with a cursor gets the records", () => assertPrints([beginning, cursor], ["billed 7", "billed 8"]));

test("a follower of a prefix gets the records", async () => {
  await connect(node.url).stream("orders/eu", { codec: json() }).append(1);
  await assertPrints([beginning, prefix], ["orders/eu 1"]);
});

test("a worker of a pattern gets the records", () => assertPrints([beginning, pattern], ["orders/eu 1"]));

test("a table is folded and saved", async () => {
  await connect(node.url).stream("prices", { codec: json() }).append(3, { key: "tea" });
  const example = blocksOf(pageOf("snapshots.md")).find((code) => code.includes("latestByKey"));
  const printing = "console.log((await prices.describe()).snapshot.offset)";
  await assertPrints(['import { latestByKey } from "tailrace/client";', beginning, example, printing], ["1"]);
});

test("a worker gets the records", () => assertPrints([beginning, worker], ["billed 7", "billed 8"]));

test("a worker gets a batch", () => assertPrints([beginning, batches], ["7,8"]));

const reading = 'for await (const { offset } of tailrace.stream("orders").read()) console.log(offset)';

test("the client calls over HTTP/2", () => assertPrints([overHttp2, reading], ["0", "1"]));

test("the client calls over gRPC", () => assertPrints([overGrpc, reading], ["0", "1"]));

test("a stock client calls a generated service", () => {
  const scope = path.join("node_modules", "@connectrpc");
  fs.symlinkSync(path.join(folder, "node_modules", "tailrace", scope), path.join(folder, scope));
  return assertPrints([stockClient], ["orders"]);
});

test("the commands for cursors and groups print what the page shows", needsPrograms("curl"), async () => {
  const fresh = await startNode({ data: path.join(folder, "fresh") });
  try {
    const env = { ...process.env, TAILRACE_SERVER: fresh.url };
    const adapted = (command: string) =>
      `tailrace() { ${cliCommand.map(shellWord).join(" ")} "$@"; }; ${command.replaceAll("http://127.0.0.1:8400", fresh.url)}`;
    await run(adapted("seq 120 | tailrace append orders"), env, folder);
    const steps = [...stepsIn(consumers, "Cursors"), ...stepsIn(consumers, "Groups")];
    assert.equal(steps.length, consumers.match(/^\$ /gm)?.length);
    for (const step of steps) await check(step, adapted(step.command), env, folder);
  } finally {
    await fresh.end("SIGTERM");
  }
});
