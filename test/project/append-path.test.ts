/**
 * docs/architecture.md names the source files that an append passes through. This test checks the list by counting
 * function calls in real nodes.
 */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { type LoopbackNode, launchCluster, launchStandalone, withNodes } from "../observability/support/nodes.ts";
import { ledByFirst, stream, untilLed } from "../observability/support/scene.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { read } from "../support/doc-pages.ts";
import { Http2Session } from "../support/http2-session.ts";
import { compileForNode, removeCompiled, runtimePrograms } from "../support/runtimes.ts";

const appends = 1_000;
const options = { timeout: 300_000 };
const counter = fileURLToPath(new URL("support/count-calls.mjs", import.meta.url));
const [, bundle = ""] = runtimePrograms.find(({ runtime }) => runtime === "node")?.program ?? [];
const program = ["node", "--import", counter, bundle];

before(() => compileForNode());
after(removeCompiled);

test("the page describes the path of an append on a standalone node", options, async () => {
  const node = await launchStandalone(temporaryFolder(), { program });
  await withNodes([node], async () => checkPage(await filesOfAppend([node]), "standalone"));
});

test("the page describes the path of an append in a cluster", options, async () => {
  const nodes = await launchCluster(temporaryFolder(), () => ({ program }));
  await withNodes(nodes, async () => {
    await untilLed(nodes);
    await ledByFirst(nodes);
    checkPage(await filesOfAppend(nodes), "cluster");
  });
});

function checkPage(running: readonly string[], kind: "standalone" | "cluster"): void {
  const page = read("docs/architecture.md");
  const rows = [...page.matchAll(/^\| `src\/(\S+)` \|(.*)\|(.*)\|(.*)\|$/gm)];
  const listed = rows.flatMap(([, folder, always, standalone, cluster]) => {
    const names = `${always}${kind === "standalone" ? standalone : cluster}`.matchAll(/`(.+?)`/g);
    return [...names].map(([, name]) => `${folder}${name}.ts`);
  });
  assert.deepEqual(
    listed.filter((file) => !running.includes(file)),
    [],
    "listed, but not called for each append",
  );
  const countsOf = (pattern: RegExp) => Number(pattern.exec(page)?.groups?.[kind]);
  assert.equal(listed.length, countsOf(/(?<standalone>\d+) on a standalone node,\s+and (?<cluster>\d+) in a cluster/));
  const stated = countsOf(/about (?<standalone>\d+) and (?<cluster>\d+) files/);
  assert.ok(Math.abs(running.length - stated) <= stated / 10, `${running.length} files run: ${running.join(" ")}`);
}

/** Appends at the first node by gRPC, one at a time. Returns the files that ran for nearly each append, on any node. */
async function filesOfAppend(nodes: readonly LoopbackNode[]): Promise<string[]> {
  const baseUrl = nodes[0]?.url ?? "";
  const sessionManager = new Http2Session(baseUrl);
  const log = createClient(LogService, createGrpcTransport({ baseUrl, sessionManager }));
  const append = () => log.append({ stream, records: [{ value: new Uint8Array(100) }] });
  await append();
  await Promise.all(nodes.map(takeCalls));
  for (let count = 0; count < appends; count++) await append();
  const calls = (await Promise.all(nodes.map(takeCalls))).flatMap((byFile) => Object.entries(byFile));
  sessionManager.close();
  const files = calls.flatMap(([file, count]) => (count >= 0.9 * appends ? file : []));
  return [...new Set(files)].filter((file) => !/^(base|wire\/gen)\//.test(file)).sort();
}

async function takeCalls({ process: node }: LoopbackNode): Promise<Record<string, number>> {
  const reports = () => [...node.output().matchAll(/^calls: (.*)\n/gm)].map(([, json]) => json);
  const { length } = reports();
  process.kill(node.pid ?? assert.fail("the node has not started"), "SIGWINCH");
  return JSON.parse(await node.until("it reported its calls", () => reports()[length]));
}
