/** Runs each command of the README and of docs/tour.md, which continues it, and compares the output. */
import assert from "node:assert/strict";
import fs from "node:fs";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { chapterOf, check, run, stepsIn } from "./support/console-steps.ts";
import { temporaryFolder } from "./support/data-folder.ts";
import { type DevCluster, startDev } from "./support/dev-cluster.ts";
import { type NodeProcess, ServerProcess, startNode } from "./support/node-process.ts";

const root = fileURLToPath(new URL("..", import.meta.url));

const readme = fs.readFileSync(`${root}/README.md`, "utf8");
const tour = fs.readFileSync(`${root}/docs/tour.md`, "utf8");
const folder = temporaryFolder();

const standaloneSteps = [
  ...stepsIn(readme, "Five minutes"),
  ...stepsIn(tour, "Files and protocols"),
  ...stepsIn(tour, "Fences, streams and receipts"),
];
const clusterSteps = stepsIn(tour, "A cluster");
const securedSteps = stepsIn(tour, "Secure it");

test("every command of the two pages is run", () => {
  const steps = [...standaloneSteps, ...clusterSteps, ...securedSteps];
  assert.equal(steps.length, `${readme}${tour}`.match(/^\$ /gm)?.length);
});

describe("a standalone node", () => {
  let node: NodeProcess;
  before(async () => {
    node = await startNode({ data: `${folder}/data` });
  });
  after(async () => {
    await node.end("SIGTERM");
  });

  for (const step of standaloneSteps) {
    test(step.command, { timeout: 60_000 }, async () => {
      const { host } = new URL(node.url);
      await check(
        step,
        step.command.replaceAll("127.0.0.1:8400", host),
        { ...process.env, TAILRACE_SERVER: node.url },
        root,
      );
    });
  }
});

describe("a cluster", () => {
  const data = `${folder}/cluster`;
  let cluster: DevCluster;
  test("npm run cluster", { timeout: 60_000 }, async () => {
    cluster = await startDev({ nodes: 3, data });
  });

  for (const step of clusterSteps) {
    test(step.command, { timeout: 60_000 }, async () => {
      const command = cluster.urls.reduce(
        (text, url, i) => text.replaceAll(`http://127.0.0.1:${8400 + 10 * i}`, url),
        step.command.replaceAll("data/cluster", data),
      );
      await check(step, command, { ...process.env, TAILRACE_SERVER: cluster.urls[0] }, root);
    });
  }
  test("Ctrl-C", { timeout: 60_000 }, async () => assert.equal(await cluster.end("SIGINT"), 0));
});

describe("a secured node", () => {
  // The commands create files, so they run in a temporary checkout.
  const checkout = `${folder}/checkout`;
  let node: ServerProcess;
  let url: URL;
  test("the node starts", { timeout: 60_000 }, async () => {
    fs.mkdirSync(checkout);
    for (const name of ["package.json", "node_modules", "src"])
      fs.symlinkSync(`${root}/${name}`, `${checkout}/${name}`);
    const [, block = ""] = /```sh\n(.*?)```/s.exec(chapterOf(tour, "Secure it")) ?? [];
    const [init = "", serve = ""] = block.split("\n");
    assert.match((await run(init, process.env, checkout)).join("\n"), /^created in \.\/certs:/);
    node = new ServerProcess(["bash", "-c", `cd ${checkout} && exec ${serve} --listen 127.0.0.1:0`]);
    url = new URL(await node.until("it was ready", () => /Ready at (https:[^ "]+)/.exec(node.output())?.[1]));
  });

  const exported: Record<string, string> = {};
  for (const step of securedSteps) {
    test(step.command, { timeout: 60_000 }, async () => {
      const command = step.command.replaceAll("localhost:8400", `localhost:${url.port}`);
      if (command.startsWith("export ")) {
        for (const [, name = "", value = ""] of command.matchAll(/(\w+)=(\S+)/g)) exported[name] = value;
      } else await check({ ...step, command }, command, { ...process.env, ...exported }, checkout);
    });
  }
  test("the node stops", { timeout: 60_000 }, async () => assert.equal(await node.end("SIGTERM"), 0));
});
