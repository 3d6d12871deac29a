/** The console's live tail: pauses, faults and load. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser, Page } from "playwright-core";
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import { connect, text } from "../../src/client/index.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { separateHosts } from "../cluster/support/hosts.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { startRoundRobinProxy } from "../support/round-robin-proxy.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";
import { withConsole } from "./support/console.ts";
import { button, bytes, offsetsOf, range, showsOffsets } from "./support/records.ts";

const timeout = 240_000;

describe("the console's live tail", ifChromium, () => {
  const folder = temporaryFolder();
  const data = path.join(folder, "data");
  let browser: Browser;
  let node: NodeProcess;
  let connection: Connection;

  const tail = (url: string, stream: string, body: (page: Page) => Promise<void>) =>
    withConsole(browser, `${url}/console/#/streams/${stream}`, async (page) => {
      await page.getByText("Live", { exact: true }).waitFor();
      await body(page);
    });

  function append(stream: string, count: number, value = bytes("x")): Promise<unknown> {
    return connection.client.log.append({ stream, records: Array.from({ length: count }, () => ({ value })) });
  }

  before(
    async () => {
      [node, browser] = await Promise.all([startNode({ data }), launchChromium()]);
      connection = connectTo(node.url);
    },
    { timeout },
  );
  after(async () => {
    connection.close();
    await Promise.all([browser.close(), node.end("SIGKILL")]);
  });

  test("pauses on request and while a record is open, and counts what it misses", { timeout }, async () => {
    await append("paused", 2);
    await tail(node.url, "paused", async (page) => {
      await showsOffsets(page, [1, 0]);
      await button(page, "Pause").click();
      await append("paused", 3);
      await page.getByText("Paused: 3 new records").waitFor();
      assert.deepEqual(await offsetsOf(page), [1, 0]);
      await button(page, "Resume").click();
      await showsOffsets(page, range(4, 0));

      await page.getByRole("link", { name: "Record 3" }).click();
      await page.getByRole("link", { name: "Close the record" }).waitFor();
      await append("paused", 1_000);
      await page.getByText("Paused: 1,000 new records").waitFor();
      assert.deepEqual(await offsetsOf(page), range(4, 0));
      await page.getByRole("link", { name: "Close the record" }).click();
      await showsOffsets(page, range(1_004, 955));
      await page.getByText("passed over 950 records from offset 5").waitFor();
    });
  });

  test("gives up its connection while the tab is hidden", { timeout }, async () => {
    await append("hidden", 1);
    await tail(node.url, "hidden", async (page) => {
      const setHidden = (value: boolean) =>
        page.evaluate(`Object.defineProperty(document, "hidden", { value: ${value}, configurable: true });
          document.dispatchEvent(new Event("visibilitychange"))`);
      await Promise.all([page.waitForResponse("**/Tail"), page.reload()]);
      const ended = page.waitForEvent("requestfailed", (request) => request.url().endsWith("/Tail"));
      await Promise.all([ended, setHidden(true)]);
      await append("hidden", 2);
      await setHidden(false);
      await showsOffsets(page, [2, 1, 0]);
    });
  });

  test("reports a stream that is trimmed past the reader, and one that is deleted", { timeout }, async () => {
    const name = "trimmed";
    await append(name, 2);
    await tail(node.url, name, async (page) => {
      await showsOffsets(page, [1, 0]);
      await button(page, "Pause").click();
      await append(name, 8);
      await connection.client.streams.trimStream({ name, logStart: 7n });
      await button(page, "Resume").click();
      await page.getByText("Some records were trimmed before the tail could read them").waitFor();
      await append(name, 1);
      await showsOffsets(page, range(10, 7));
      await connection.client.streams.deleteStream({ name });
      await page
        .getByText(/was deleted|does not exist|no stream/i)
        .first()
        .waitFor();
    });
  });

  test("reports a restore that has replaced records, and one that has only lost some", { timeout }, async () => {
    const args = ["--listen", new URL(node.url).host];
    const restart = async (whileDown: () => void) => {
      connection.close();
      await node.end("SIGTERM");
      whileDown();
      node = await startNode({ data, args });
      connection = connectTo(node.url);
    };
    const copy = path.join(folder, "copy");
    await append("restored", 2);
    await restart(() => fs.cpSync(data, copy, { recursive: true }));
    await append("restored", 2, bytes("lost"));
    await tail(node.url, "restored", async (page) => {
      await showsOffsets(page, range(3, 0));
      for (const appended of [3, 0]) {
        await restart(() => {
          fs.rmSync(data, { recursive: true });
          fs.cpSync(copy, data, { recursive: true });
        });
        if (appended > 0) await append("restored", appended, bytes("other"));
        await page.getByRole("alert").getByText("The stream was restored").waitFor();
        await button(page, "Show the current records").click();
        await showsOffsets(page, range(1 + appended, 0));
        assert.equal(await page.getByRole("cell", { name: "lost" }).count(), 0);
      }
    });
  });

  longTest("keeps neither large records nor the responses of small ones beyond its window", { timeout }, async () => {
    const filler = { value: new Uint8Array(1_000_000) };
    await append("large", 1);
    await tail(node.url, "large?key=small", async (page) => {
      const early = await memoryOf(page);
      const records = [{ key: bytes("small") }, filler];
      for (let batch = 0; batch < 40; batch++) await connection.client.log.append({ stream: "large", records });
      await until(async () => (await offsetsOf(page))[0] === 79);
      assert.ok((await memoryOf(page)).bytes < early.bytes + 15e6);
      await page.getByLabel("Exact key").fill("");
      await showsOffsets(page, range(80, 66));
      for (let batch = 0; batch < 40; batch++) await append("large", 1, filler.value);
      await showsOffsets(page, range(120, 113));
      assert.ok((await memoryOf(page)).bytes < early.bytes + 25e6);
    });
  });

  longTest("stays responsive, and its memory flat, at 10,000 records a second", { timeout }, async () => {
    const [perS, batchRecords] = [10_000, 100];
    const value = bytes(JSON.stringify({ sensor: "turbine-7", rpm: 1_480.5, note: "n".repeat(150) }));
    await append("fast", batchRecords, value);
    await tail(node.url, "fast", async (page) => {
      const input = page.getByLabel("Go to an offset or a time");
      const box = (await input.boundingBox()) ?? assert.fail();
      let [appended, isOver] = [batchRecords, false];
      const beginMs = performance.now();
      const elapsedS = () => (performance.now() - beginMs) / 1_000;
      const writers = range(1, 8).map(async () => {
        while (!isOver) {
          appended += batchRecords;
          await sleep(Math.max(0, (appended / perS - elapsedS()) * 1_000));
          await append("fast", batchRecords, value);
        }
      });
      const samples = [];
      try {
        for (const atS of [10, 20, 30, 40, 50, 60]) {
          await until(() => appended >= atS * perS);
          const [newest = 0] = await offsetsOf(page);
          const behind = appended - newest;
          const memory = await memoryOf(page);
          const clickedMs = performance.now();
          // It resolves when the page has handled the events.
          await page.mouse.click(box.x + 10, box.y + 10);
          samples.push({ ...memory, behind, clickMs: Math.round(performance.now() - clickedMs) });
        }
        const { x = 0, y = 0 } = (await page.getByRole("columnheader", { name: "Value" }).boundingBox()) ?? {};
        await page.mouse.click(x + 20, y + 80, { delay: 600 });
        await page.getByRole("region", { name: "Content of the value" }).waitFor();
      } finally {
        isOver = true;
        await Promise.all(writers);
      }
      const figures = `${Math.round(appended / elapsedS())} records/s: ${JSON.stringify(samples)}`;
      console.log(`# ${figures}`);
      const [early = assert.fail()] = samples;
      for (const { bytes, nodes, behind, clickMs } of samples) {
        // The records of 20 seconds have 40 MB.
        assert.ok(bytes < early.bytes + 20e6 && nodes < early.nodes + 5_000, figures);
        assert.ok(behind < 15 * perS && clickMs < 8_000, figures);
      }
      await page.keyboard.press("Escape");
      await showsOffsets(page, range(appended - 1, appended - 50));
    });
  });

  test("shows every record once and in order when the leader is killed", { timeout }, async () => {
    await withCluster({ nodes: 3, network: separateHosts }, async (cluster) => {
      const urls = cluster.nodes.map(({ url }) => url);
      const [client, proxy] = [connect(urls), await startRoundRobinProxy(urls)];
      const stream = client.stream("failover", { codec: text });
      const appendRange = async (first: number, last: number) => {
        for (const at of range(first, last)) await stream.append(`value ${at}`);
      };
      async function check(pages: readonly Page[], last: number): Promise<void> {
        for (const page of pages) {
          await showsOffsets(page, range(last, 0));
          const values = await page.getByRole("cell", { name: /^value / }).allTextContents();
          assert.deepEqual(
            values,
            range(last, 0).map((at) => `value ${at}`),
          );
        }
      }
      try {
        await appendRange(0, 4);
        const leader = await cluster.leaderOf("failover");
        const [follower = assert.fail()] = cluster.others(leader);
        await tail(leader.url, "failover", (onLeader) =>
          tail(follower.url, "failover", (onFollower) =>
            tail(proxy.url, "failover", async (onProxy) => {
              await appendRange(5, 9);
              await check([onLeader, onFollower, onProxy], 9);
              await Promise.all([appendRange(10, 29), leader.end("SIGKILL")]);
              await check([onFollower, onProxy], 29);
              await onLeader
                .getByText(/offline/i)
                .first()
                .waitFor();
              await onLeader.getByText("Reconnecting", { exact: true }).waitFor();
              leader.start();
              await appendRange(30, 39);
              await check([onLeader, onFollower, onProxy], 39);
              await onLeader.getByText("Live", { exact: true }).waitFor();
            }),
          ),
        );
      } finally {
        await Promise.all([client.close(), proxy.close()]);
      }
    });
  });
});

/** The heap with its array buffers, and the number of DOM nodes, after a garbage collection. */
async function memoryOf(page: Page): Promise<{ bytes: number; nodes: number }> {
  const session = await page.context().newCDPSession(page);
  await session.send("HeapProfiler.collectGarbage");
  const { usedSize, backingStorageSize } = await session.send("Runtime.getHeapUsage");
  const { nodes } = await session.send("Memory.getDOMCounters");
  await session.detach();
  return { bytes: usedSize + backingStorageSize, nodes };
}
