/** How pages use the six HTTP/1.1 connections that a browser has for a node. */
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import type { Page } from "playwright-core";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { Metrics } from "../support/metrics.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { ifChromium, type Pages, startPages } from "./support/pages.ts";

/** Globals in the browser. */
declare const tailrace: typeof import("../../src/client/index.ts");
declare const client: Tailrace;

const timeout = 120_000;

describe("the readers of a page", ifChromium, () => {
  const folder = temporaryFolder();
  let pages: Pages;
  let node: NodeProcess;
  let backend: Tailrace;
  before(async () => {
    pages = await startPages();
    const args = ["--cors-origins", pages.origin, "--tail-max-streams", "20"];
    node = await startNode({ data: path.join(folder, "data"), args });
    backend = connect(node.url);
  });
  after(async () => {
    await pages.close();
    await node.end("SIGTERM");
  });

  const streamOf = (name: string) => backend.stream(name, { codec: text });
  const untilTails = (count: number) =>
    until(
      async () => (await Metrics.of(node.url)).get("tailrace_tails") === count,
      () => `not ${count} tails`,
    );

  async function open(): Promise<Page> {
    const page = await pages.open();
    await page.evaluate((url) => Object.assign(globalThis, { client: tailrace.connect(url) }) && 0, node.url);
    return page;
  }

  /** Follows a stream, or a prefix that ends with a slash. The reader takes no record after "stall" until `resume`. */
  async function follow(page: Page, name: string, options = {}) {
    const reader = await page.evaluateHandle(
      ({ name, options }) => {
        const reader = { text: "", resume: () => {} };
        const codec = tailrace.text;
        const read = async () => {
          const records = name.endsWith("/")
            ? client.follow(name, { codec, ...options })
            : client.stream(name, { codec }).read({ follow: true, ...options });
          for await (const { value } of records) {
            reader.text += value[0];
            if (value === "stall") await new Promise((resolve) => Object.assign(reader, { resume: resolve }));
          }
        };
        read().then(
          () => Object.assign(reader, { text: `${reader.text}.` }),
          ({ reason }) => Object.assign(reader, { text: `${reader.text} ${reason}` }),
        );
        return reader;
      },
      { name, options },
    );
    let shown = "";
    const has = async (expected: string) => {
      shown = await reader.evaluate(({ text }) => text);
      return shown === expected;
    };
    return {
      gets: (expected: string) =>
        until(
          () => has(expected),
          () => `${name} has "${shown}", not "${expected}"`,
        ),
      resume: () => reader.evaluate(({ resume }) => resume()),
    };
  }

  test("share one call, and end one by one", { timeout }, async () => {
    const names = Array.from({ length: 10 }, (_, at) => `many/${at}`);
    const page = await open();
    for (const name of names) await streamOf(name).append("a");
    const readers = await Promise.all([...names, "many/9", "many/9"].map((name) => follow(page, name)));
    for (const reader of readers) await reader.gets("a");
    await streamOf("many/0").close();
    await streamOf("many/1").delete();
    for (const name of names.slice(2)) await streamOf(name).append("b");
    for (const [at, reader] of readers.entries()) await reader.gets(["a.", "a STREAM_NOT_FOUND"][at] ?? "ab");
    await untilTails(1);
    await page.evaluate(() =>
      client
        .stream("many/2", { codec: tailrace.text })
        .append("c")
        .then(() => {}),
    );
    await readers[2]?.gets("abc");
    await page.evaluate(() => client.close());
    await untilTails(0);
    await page.close();
  });

  test("use a second call beyond the node's limit of streams", { timeout }, async () => {
    const names = Array.from({ length: 30 }, (_, at) => `more/${at}`);
    const page = await open();
    await Promise.all(names.map((name) => streamOf(name).append("a")));
    const readers = await Promise.all(names.map((name) => follow(page, name)));
    for (const reader of readers) await reader.gets("a");
    await Promise.all(names.map((name) => streamOf(name).append("b")));
    for (const reader of readers) await reader.gets("ab");
    await untilTails(2);
    await page.close();
  });

  test("are not held up by a slow one, which misses nothing", { timeout }, async () => {
    const page = await open();
    for (const name of ["slow", "quick"]) await streamOf(name).append("a");
    const [slow, quick] = [await follow(page, "slow"), await follow(page, "quick")];
    await untilTails(1);
    await streamOf("slow").append("stall");
    await slow.gets("as");
    const second = await follow(page, "slow", { from: 2 });
    for (const digit of "0123456789") await streamOf("slow").append(digit.repeat(1_000_000));
    await streamOf("quick").append("b");
    await quick.gets("ab");
    await second.gets("0123456789");
    await slow.resume();
    await streamOf("slow").append("z");
    await slow.gets("as0123456789z");
    await second.gets("0123456789z");
    await page.close();
  });

  test("give their connection up while their tab is hidden, so that a seventh tab gets one", { timeout }, async () => {
    // Headless Chromium shows all tabs.
    const setHidden = (page: Page, value: boolean) =>
      page.evaluate((value) => {
        Object.defineProperty(document, "hidden", { value, configurable: true });
        document.dispatchEvent(new Event("visibilitychange"));
      }, value);
    await streamOf("tabs/a").append("a");
    const tabs = [];
    for (let at = 0; at < 8; at++) {
      const page = await open();
      const reader = await follow(page, at === 0 ? "tabs/" : "tabs/a", { whenHidden: "pause" });
      await reader.gets("a");
      await until(async () => (await Metrics.of(node.url)).get("tailrace_tails") > 0);
      await setHidden(page, true);
      await untilTails(0);
      tabs.push({ page, reader });
    }
    const background = await open();
    await setHidden(background, true);
    const late = await follow(background, "tabs/a", { whenHidden: "pause", from: { last: 1 } });
    await late.gets("a");
    tabs.push({ page: background, reader: late });
    await streamOf("tabs/a").append("b");
    for (const { page, reader } of tabs) {
      await setHidden(page, false);
      await reader.gets("ab");
      await page.close();
    }
  });
});
