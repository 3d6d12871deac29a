/** The cluster view. The tests run in order: the last ones kill nodes. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { create, toBinary } from "@bufbuild/protobuf";
import type { Browser, Locator, Page } from "playwright-core";
import { withClient } from "../../src/cli/common/connection.ts";
import { connect } from "../../src/client/index.ts";
import type { Finding } from "../../src/cluster/diagnosis/findings.ts";
import { enveloped } from "../../src/protocol/framing.ts";
import { type Server, ServerHealth, ServerRole, ServerState } from "../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { GetNodeReportsResponseSchema } from "../../src/wire/gen/tailrace/v1/debug_pb.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { runCli } from "../support/cli.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { eventually } from "../support/eventually.ts";
import { longTest } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { checkLooks, markup, rowsOf, withConsole } from "./support/console.ts";

const options = { timeout: 240_000, ...ifChromium };
const folder = temporaryFolder();
let browser: Browser;

const card = (page: Page, id: string) => page.getByRole("listitem", { name: `Node ${id}`, exact: true });
const fact = (within: Page | Locator, name: string) => within.locator(`dt:text-is("${name}") + dd`);
const shows = (locator: Locator, text: string | RegExp) => locator.filter({ hasText: text }).waitFor();

describe("the cluster view", ifChromium, () => {
  before(async () => {
    browser = await launchChromium();
  });
  after(() => browser?.close());

  describe("of a standalone node", () => {
    let node: NodeProcess;
    before(async () => {
      node = await startNode({ data: path.join(folder, "standalone") });
    }, options);
    after(() => node?.end("SIGKILL"));

    test("shows one healthy node, and says so if a URL names another", options, async () => {
      await withConsole(browser, `${node.url}/console/#/cluster`, async (page) => {
        await shows(fact(page, "Health"), "Healthy");
        await shows(page.getByRole("region", { name: "Region standalone" }), /leader.*this node/);
        await shows(fact(page, "Records/s in"), /^0$/);
        await checkLooks(page, "cluster-standalone");
        await page.goto(`${node.url}/console/#/cluster/${encodeURIComponent(markup)}`);
        await page.getByText("The cluster has no such node").waitFor();
      });
    });

    test("warns while the page's own node stalls", options, async () => {
      await withConsole(browser, `${node.url}/console/#/cluster`, async (page) => {
        await shows(fact(page, "Health"), "Healthy");
        const warning = page.getByText("This node is slow to answer");
        await page.route("**/GetNodeReports", (route) => warning.waitFor().then(() => route.continue()), { times: 1 });
        await warning.waitFor();
        await warning.waitFor({ state: "detached" });
      });
    });

    test("has room for twenty nodes in six regions, and treats their texts as text", options, async () => {
      await withConsole(browser, `${node.url}/console/#/access`, async (page) => {
        const reply = { contentType: "application/grpc-web+proto", body: reportsOfTwenty() };
        await page.route("**/GetNodeReports", (route) => route.fulfill(reply));
        await page.getByRole("link", { name: "Cluster", exact: true }).click();
        await shows(fact(page, "Nodes up"), "19 of 20");
        assert.equal(await page.getByRole("region", { name: /^Region / }).count(), 6);
        await shows(card(page, "node-09"), "degraded");
        await shows(card(page, "node-12"), "suspect");
        await shows(card(page, "node-14"), "420 batches");
        await shows(page.getByRole("region", { name: "Findings" }), markup);
        await checkLooks(page, "cluster-twenty");
      });
    });
  });

  describe("of three voters and an observer", () => {
    const regions = { a: "eu-west", b: "eu-west", c: "us-east", watcher: "ap-south" };
    const streams = ["orders/eu", "orders/us", "payments", "clicks", "sensors/berlin", "audit"];
    let cluster: Cluster;
    const open = (body: (page: Page) => Promise<void>) =>
      withConsole(browser, `${cluster.node("watcher").url}/console/#/cluster`, body);

    before(async () => {
      const nodes = Object.entries(regions).map(([id, region]) =>
        id === "watcher" ? { id, region, role: "observer" as const } : { id, region },
      );
      cluster = await startCluster({ nodes, folder });
      await using client = connect(cluster.node("a").url);
      for (const name of streams) await client.stream(name).append(Buffer.from("1"));
      await client.stream("orders/eu").cursor("billing").commit(0);
    }, options);
    after(() => cluster?.close());

    test("draws the nodes in their regions, and each has a page with a URL", options, async () => {
      await open(async (page) => {
        await shows(fact(page, "Health"), "Healthy");
        for (const [id, region] of Object.entries(regions)) {
          const area = page.getByRole("region", { name: `Region ${region}` });
          await shows(area.getByRole("listitem", { name: `Node ${id}` }), /alive.*Holds\d+.*Disk \d+%/);
        }
        await shows(card(page, "watcher"), /observer.*this node.*Holds7/);
        await shows(fact(page, "Streams"), "6 + 1 system");
        await shownLeader(page);

        const id = await nodeThat(({ leadsStreams }) => leadsStreams.includes("clicks"));
        await card(page, id).getByRole("link").press("Enter");
        await page.reload();
        await shows(fact(page, "API address"), cluster.node(id).url);
        await shows(fact(page, "Memory"), /\d MB/);
        await shows(fact(page, "CPU"), /\d%/);
        await checkLooks(page, "cluster-node");
        // The leadership may have moved by now.
        await eventually(async () => {
          const leader = await nodeThat(({ leadsStreams }) => leadsStreams.includes("clicks"));
          await page.goto(`${cluster.node("watcher").url}/console/#/cluster/${leader}`);
          const led = page.getByRole("region", { name: "Streams that it leads" });
          await led.getByRole("link", { name: "clicks" }).click({ timeout: 10_000 });
        });
        assert.equal(new URL(page.url()).hash, "#/streams/clicks");
      });
    });

    test("charts a known load, and keeps the history while another view is shown", options, async () => {
      const stop = new AbortController();
      const loads = [
        load(cluster.node("a").url, "orders/eu", stop.signal),
        load(cluster.node("c").url, "clicks", stop.signal),
      ];
      try {
        await open(async (page) => {
          const chart = page.getByRole("region", { name: "Records a second" });
          const isNearLoad = async (value: Locator) => {
            const perS = Number((await value.textContent())?.replaceAll(",", ""));
            return Math.abs(perS / (loads.length * loadPerS) - 1) < 0.1;
          };
          await until(async () => (await isNearLoad(fact(chart, "In"))) && isNearLoad(fact(page, "Records/s in")));
          await shows(fact(page.getByRole("region", { name: "Bytes a second" }), "In"), /^(9|10|11)\d\.\d kB$/);
          await shows(fact(page, "Append latency"), /\d ms/);
          await until(async () => (await rowsOf(page, "Slowest streams")).some(([stream]) => stream === "clicks"));
          const consumer = page.getByRole("link", { name: "billing" });
          assert.equal(await consumer.getAttribute("href"), "#/streams/orders/eu?tab=consumers");
          await checkLooks(page, "cluster-load");
          await until(() => hasColour(chart, "--accent"));
          await page.emulateMedia({ colorScheme: "dark" });
          await page.locator("html[data-theme=dark]").waitFor();
          await until(() => hasColour(chart, "--accent"));

          const since = async () => (await chart.getByRole("img").getAttribute("aria-label"))?.split(".")[0];
          const first = await since();
          await page.getByRole("link", { name: "Access", exact: true }).click();
          await chart.waitFor({ state: "detached" });
          await page.goBack();
          assert.equal(await since(), first);
        });
      } finally {
        stop.abort();
        await Promise.all(loads);
      }
    });

    test("follows nodes that die and return, with the findings of `cluster status`", options, async () => {
      await open(async (page) => {
        await shows(fact(page, "Health"), "Healthy");
        const first = await shownLeader(page);
        await cluster.node(first).end("SIGKILL");
        await shows(card(page, first), /voter.*dead for [\d.]+ s/);
        const second = await shownLeader(page);
        await shows(fact(page, "Nodes up"), "3 of 4");
        await hasFindingsOfStatus(page, `Warning: Voter ${first} is down`);
        await checkLooks(page, "cluster-dead");

        await cluster.node(second).end("SIGKILL");
        await shows(card(page, second), /dead for/);
        await hasFindingsOfStatus(page, "Problem: The cluster has no majority");
        await page.getByText("1 of 3 voters up, 2 needed. No leader is known.").waitFor();
        await checkLooks(page, "cluster-no-majority");

        await cluster.start([first, second]);
        await shows(card(page, first), "alive");
        await shows(fact(page, "Health"), "Healthy");
      });
    });

    test("an observer names the leader of each stream after an outage", options, async () => {
      let [named, actual]: Record<string, string | undefined>[] = [];
      await until(
        async () => {
          const listed = await withClient(cluster.node("watcher").url, (client) => client.streams.listStreams({}));
          named = Object.fromEntries(listed.streams.map(({ name, replicas }) => [name, replicas?.leader]));
          const nodes = await selves();
          const leaderOf = (name: string) => nodes.find(({ leadsStreams }) => leadsStreams.includes(name))?.id;
          actual = Object.fromEntries(streams.map((name) => [name, leaderOf(name)]));
          return isDeepStrictEqual(named, actual);
        },
        () => JSON.stringify({ named, actual }),
      );
    });

    test("doesn't pass the last state for current while the page's own node is dead", options, async () => {
      await open(async (page) => {
        await shows(fact(page, "Health"), "Healthy");
        await cluster.node("watcher").end("SIGKILL");
        await shows(fact(page, "Health"), "Unknown");
        await shows(fact(page, "Nodes up"), "–");
        await shows(card(page, "a"), "was: alive");
        assert.equal(await page.locator("main .good").count(), 0);
        await page.getByText(/^Last known state, from /).waitFor();
        await checkLooks(page, "cluster-stale");

        await cluster.node("watcher").restart();
        await shows(fact(page, "Health"), "Healthy");
        await page.getByText(/^Last known state/).waitFor({ state: "detached" });
      });
    });

    longTest(
      "a node that restarted without a majority takes the streams from others, or says unknown",
      options,
      async () => {
        await Promise.all(
          Object.keys(regions)
            .filter((id) => id !== "watcher")
            .map((id) => cluster.node(id).end("SIGKILL")),
        );
        // The node never becomes ready.
        cluster.node("a").start();
        const prints = async (text: RegExp) => {
          let printed = "";
          await until(
            async () => {
              printed = (await runCli(cluster.node("a").url, ["cluster", "status"])).stdout.toString();
              return text.test(printed);
            },
            () => printed,
          );
        };
        await prints(/, 6 streams \+ 1 system\n.*\na +eu-west +voter +alive +0 +7 /s);
        await withConsole(browser, `${cluster.node("a").url}/console/#/cluster`, async (page) => {
          await shows(fact(page, "Streams"), "6 + 1 system");
          await shows(fact(card(page, "a"), "Holds"), "7");

          await cluster.node("watcher").end("SIGKILL");
          await shows(fact(page, "Streams"), "unknown");
          await shows(fact(card(page, "a"), "Holds"), "unknown");
          await shows(fact(page, "Nodes up"), "1 of 4");
          await page.getByText("Unknown without a leader").waitFor();
        });
        await prints(/, streams unknown\n.*\na +eu-west +voter +alive +unknown +unknown /s);
      },
    );

    /** Each node that answers, as it sees itself. */
    async function selves(): Promise<Server[]> {
      const { reports } = await withClient(cluster.node("watcher").url, ({ debug }) => debug.getNodeReports({}));
      return reports.flatMap(({ status }) => status?.servers.filter(({ isSelf }) => isSelf) ?? []);
    }

    function nodeThat(holds: (node: Server) => boolean): Promise<string> {
      return eventually(async () => (await selves()).find(holds)?.id ?? assert.fail(`no node has ${holds}`));
    }

    /** Waits until the page marks the cluster's leader, and returns its id. */
    function shownLeader(page: Page): Promise<string> {
      return eventually(async () => {
        const id = await nodeThat(({ isLeader }) => isLeader);
        assert.match((await card(page, id).textContent()) ?? "", /leader/i);
        return id;
      });
    }

    async function hasFindingsOfStatus(page: Page, start: string): Promise<void> {
      const timeless = (text: string) => text.replace(/for [\d.]+ s/g, "for some time");
      let [shown, printed]: string[][] = [];
      await until(
        async () => {
          const { stdout } = await runCli(cluster.node("watcher").url, ["cluster", "status", "--json"]);
          const findings: Finding[] = JSON.parse(stdout.toString()).findings;
          printed = findings.map(({ severity, what, todo }) =>
            timeless(`${severity === "problem" ? "Problem" : "Warning"}: ${what}${todo}`),
          );
          const items = page.getByRole("region", { name: "Findings" }).getByRole("listitem");
          shown = (await items.allTextContents()).map(timeless);
          return shown[0]?.startsWith(start) === true && isDeepStrictEqual(shown, printed);
        },
        () => JSON.stringify({ shown, printed }),
      );
    }
  });
});

const loadPerS = 500;

/** Appends `loadPerS` records of 100 bytes a second, and catches up after a delay. */
async function load(url: string, stream: string, signal: AbortSignal): Promise<void> {
  await using client = connect(url);
  const startMs = performance.now();
  for (let sent = 0; !signal.aborted;) {
    await new Promise((resolve) => setTimeout(resolve, 100));
    const due = Math.floor(((performance.now() - startMs) * loadPerS) / 1000);
    await client.stream(stream).appendAll(Array.from({ length: due - sent }, () => ({ value: Buffer.alloc(100) })));
    sent = due;
  }
}

/** Whether a pixel of the chart has this colour of the current theme. */
function hasColour(chart: Locator, variable: string): Promise<boolean> {
  return chart.locator("canvas").evaluate((canvas: HTMLCanvasElement, name) => {
    const wanted = Number.parseInt(getComputedStyle(canvas).getPropertyValue(name).slice(1), 16);
    const pixels = new DataView(
      canvas.getContext("2d")?.getImageData(0, 0, canvas.width, canvas.height).data.buffer ?? new ArrayBuffer(0),
    );
    for (let at = 0; at < pixels.byteLength; at += 4) if (pixels.getUint32(at) >>> 8 === wanted) return true;
    return false;
  }, variable);
}

/** The body of a gRPC-Web response. Twenty real nodes would be too slow, and would reject markup in their names. */
function reportsOfTwenty(): Buffer {
  const regions = ["eu-west-1", "eu-central-1", "us-east-1", "us-west-2", "ap-south-1", "sa-east-1"];
  const servers = Array.from({ length: 20 }, (_, at) => ({
    id: at === 19 ? "n".repeat(63) : `node-${String(at).padStart(2, "0")}`,
    region: regions[at % regions.length] ?? "",
    role: at < 5 ? ServerRole.VOTER : ServerRole.OBSERVER,
    version: "0.2.0",
    state: at === 7 ? ServerState.DEAD : at === 12 ? ServerState.SUSPECT : ServerState.ALIVE,
    health: at === 9 ? ServerHealth.DEGRADED : ServerHealth.SERVING,
    healthReason: at === 9 ? markup : "",
    leads: at < 5 ? 2000n : 0n,
    holds: at < 5 ? 6000n : 10_000n,
    lag: at === 14 ? { stream: "orders", batches: 420n } : undefined,
  }));
  const voters = servers.slice(0, 5).map(({ id }) => id);
  const cluster = { id: "7".repeat(32), leader: "node-00", voters, streams: 10_000n };
  const reports = servers.map(({ id, state }, at) => {
    if (state === ServerState.DEAD) return { nodeId: id, failure: "the node is dead" };
    const status = { cluster, servers: servers.map((server) => ({ ...server, isSelf: server.id === id })) };
    const activity = { diskSizeBytes: 10n ** 12n, diskAvailableBytes: BigInt(2 + ((at * 37) % 80)) * 10n ** 10n };
    return { nodeId: id, status, activity };
  });
  const message = toBinary(GetNodeReportsResponseSchema, create(GetNodeReportsResponseSchema, { reports }));
  const trailers = enveloped(Buffer.from("grpc-status: 0\r\n"));
  trailers[0] = 0x80;
  return Buffer.concat([enveloped(message), trailers]);
}
