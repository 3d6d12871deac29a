/** A browser's own EventSource follows streams. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { appendLines, bytesOf, hostileValues, restCall, type ServerEvent, withoutDigests } from "../support/events.ts";
import { hasNginx, runNginx } from "../support/nginx.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { ifChromium, type Pages, startPages } from "./support/pages.ts";

/** A global in the browser. */
declare const EventSource: new (
  url: string,
) => {
  readonly readyState: number;
  addEventListener(type: string, listener: (event: { data?: string; lastEventId: string }) => void): void;
};

const timeout = 180_000;
const closed = 2;
const example = (name: string, heading: string, language: string) => {
  const page = fs.readFileSync(new URL(`../../docs/reference/${name}`, import.meta.url), "utf8");
  return new RegExp(`\`\`\`${language}\\n(.*?)\`\`\``, "s").exec(page.slice(page.indexOf(`# ${heading}\n`)))?.[1] ?? "";
};
const numbers = (from: number, to: number) => Array.from({ length: to - from }, (_, at) => String(from + at));

describe("an EventSource", ifChromium, () => {
  const data = path.join(temporaryFolder(), "data");
  let pages: Pages;
  let node: NodeProcess;
  const start = (...args: string[]) => startNode({ data, args: ["--cors-origins", pages.origin, ...args] });
  before(async () => {
    pages = await startPages({ script: "" });
    node = await start();
  });
  after(async () => {
    await pages.close();
    await node.end("SIGKILL");
  });

  async function follow(url: string) {
    const page = await pages.open();
    const handle = await page.evaluateHandle((url) => {
      const source = new EventSource(url);
      const events: ServerEvent[] = [];
      for (const type of ["message", "heartbeat", "gap", "end", "deleted", "failure", "error"]) {
        source.addEventListener(type, ({ data = "null", lastEventId: id }) =>
          events.push({ type, id, data: JSON.parse(data) }),
        );
      }
      return { source, events };
    }, url);
    const of = async (type: string) =>
      (await handle.evaluate(({ events }) => events)).filter((event) => event.type === type);
    const next = async (type: string, count = 1) => {
      await until(async () => (await of(type)).length >= count);
      return await of(type);
    };
    const givesUp = () => until(async () => (await handle.evaluate(({ source }) => source.readyState)) === closed);
    return { of, next, givesUp, close: () => page.close() };
  }

  /** Changes the data folder while the browser can't reach the node. */
  async function whileAway(signal: "SIGTERM" | "SIGKILL", change: (url: string) => Promise<unknown>): Promise<void> {
    const { host } = new URL(node.url);
    await node.end(signal);
    const elsewhere = await start();
    await change(elsewhere.url);
    await elsewhere.end(signal);
    node = await start("--listen", host);
  }

  test("runs the example of docs/reference/rest.md", { timeout }, async () => {
    const page = await pages.open();
    const logged: string[] = [];
    page.on("console", (message) => logged.push(message.text()));
    await page.evaluate(example("rest.md", "Follow", "js").replace("http://localhost:8400", node.url));
    await appendLines(node.url, "shop/orders", 42);
    await until(() => logged.includes("42"));
    await page.close();
  });

  test("C045: gets one event for each record, with the exact bytes", { timeout }, async () => {
    for (const value of hostileValues) await restCall(node.url, "POST", "hostile/records", value);
    const reader = await follow(`${node.url}/v1/streams/hostile/records?follow=true&end=${hostileValues.length}`);
    await reader.givesUp();
    assert.deepEqual(
      (await reader.of("message")).map(({ data }) => bytesOf(data)),
      hostileValues,
    );
    assert.equal((await reader.of("end")).length, 1);
    await reader.close();
  });

  test("stops reconnecting at the end of a closed stream", { timeout }, async () => {
    await appendLines(node.url, "answer", "a");
    const reader = await follow(`${node.url}/v1/streams/answer/records`);
    await reader.next("message");
    await restCall(node.url, "POST", "answer/records?close=true", "b");
    await reader.givesUp();
    assert.deepEqual([(await reader.of("message")).length, (await reader.of("end")).length], [2, 1]);
    assert.deepEqual((await reader.of("end"))[0]?.data, {
      stream: "answer",
      nextOffset: "2",
      closed: true,
      closeReason: "done",
    });
    await reader.close();
  });

  const proxied = { timeout, ...unless(hasNginx, "nginx is not installed") };
  test("resumes after a restart and a crash with no gap and no duplicate, also behind nginx", proxied, async () => {
    const locations = example("proxies.md", "Server-Sent Events", "nginx").replace("http://127.0.0.1:8400", node.url);
    const nginx = await runNginx((port) => `server { listen 127.0.0.1:${port}; ${locations} }`);
    await appendLines(node.url, "one", ...numbers(0, 10));
    const target = "/v1/events?stream=one&stream=two";
    const readers = [await follow(node.url + target), await follow(nginx.url + target)];
    let count = 10;
    for (const signal of ["SIGTERM", "SIGKILL"] as const) {
      for (const reader of readers) await reader.next("message", count);
      const errors = await Promise.all(readers.map(async (reader) => (await reader.of("error")).length));
      await whileAway(signal, async (url) => {
        await appendLines(url, "one", ...numbers(count, count + 5));
        await appendLines(url, "two", ...numbers(count + 5, count + 10));
        // One error for the end of the response, and one for a retry that finds no node.
        for (const [at, reader] of readers.entries()) await reader.next("error", (errors[at] ?? 0) + 2);
      });
      count += 10;
    }
    await appendLines(node.url, "two", count);
    for (const reader of readers) {
      const values = (await reader.next("message", count + 1)).map(({ data }) => data.value);
      assert.deepEqual(
        values.toSorted((a, b) => a - b),
        numbers(0, count + 1),
      );
      await reader.close();
    }
    await nginx.close();
  });

  test("C047: is notified of trimmed records and of a recreated stream", { timeout }, async () => {
    const id = await appendLines(node.url, "moving", ...numbers(0, 101));
    const reader = await follow(`${node.url}/v1/streams/moving/records`);
    await reader.next("message", 101);
    await whileAway("SIGTERM", async (url) => {
      await appendLines(url, "moving", ...numbers(101, 501));
      await restCall(url, "DELETE", "moving/records?before=500");
    });
    const afterGap = (await reader.next("message", 102)).slice(101);
    assert.deepEqual(
      afterGap.map((event) => [withoutDigests(event.id), event.data.value]),
      [[`500@${id}`, "500"]],
    );
    const gaps = (await reader.of("gap")).map(({ data }) => data);
    assert.deepEqual(gaps, [{ stream: "moving", startOffset: "101", nextOffset: "500" }]);

    await whileAway("SIGTERM", async (url) => {
      await restCall(url, "DELETE", "moving");
      await appendLines(url, "moving", ...numbers(0, 600));
    });
    await reader.givesUp();
    assert.match((await reader.of("deleted"))[0]?.data.message, /^Stream "moving" was deleted/);
    assert.equal((await reader.of("message")).length, 102);
    await reader.close();

    const beyond = await fetch(`${node.url}/v1/streams/moving/records`, {
      headers: { accept: "text/event-stream", "last-event-id": "700" },
    });
    assert.match(await beyond.text(), /^event: failure\nid: end\ndata: .*from offset 701: the next offset is 600/);
  });
});
