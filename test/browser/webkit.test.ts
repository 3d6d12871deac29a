/** The client and the console in WebKit, where it differs from other browsers. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { appendLines } from "../support/events.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { bundlePage, createWebApp } from "../support/web-app.ts";
import { type Browser, type Tab, webkit } from "./support/engines.ts";

const options = { timeout: 120_000 };

/** Imitates Safari 26.4, which holds back a chunk that arrives while no read is pending, until the next chunk. */
const holdChunksBack = `
  const realFetch = fetch;
  globalThis.fetch = async (...request) => {
    const response = await realFetch(...request);
    if (!response.url.endsWith("/Tail")) return response;
    let [held, isPulling] = [[], false];
    const start = (controller) => {
      const write = (chunk) => {
        held.push(...chunk);
        if (!isPulling) return;
        isPulling = false;
        controller.enqueue(Uint8Array.from(held.splice(0)));
      };
      response.body.pipeTo(new WritableStream({ write })).catch((error) => controller.error(error));
    };
    return new Response(new ReadableStream({ start, pull: () => (isPulling = true) }), response);
  };`;

describe("WebKit", webkit.needs, () => {
  const folder = temporaryFolder();
  const app = createWebApp();
  let node: NodeProcess;
  let browser: Browser;
  let tab: Tab;
  const run = (body: string) => tab.evaluate(`(async () => { ${body} })()`);

  before(async () => {
    node = await startNode({ data: folder, args: ["--tail-heartbeat-ms", "20000"] });
    browser = await webkit.launch();
    await appendLines(node.url, "abc", "a", "b", "c");
    tab = await browser.open(`${node.url}/console/#/streams/abc`);
    const page = `import { connect, text } from "tailrace/client";
      Object.assign(globalThis, { tailrace: connect(location.origin), codec: text, unhandled: [] });
      onunhandledrejection = ({ reason }) => unhandled.push(String(reason));`;
    await run(bundlePage(app, page));
  }, options);
  after(async () => {
    await browser?.close();
    await node?.end("SIGKILL");
  });

  test("shows the console in the language C, and a click on a row opens that row's record", options, async () => {
    assert.match(await tab.evaluate("navigator.language"), /^c$/i);
    const row = `document.querySelector('[aria-label="Record 1"]')?.closest("tr")`;
    await until(() => tab.evaluate<boolean>(`${row} !== undefined`));
    await tab.evaluate(`${row}.scrollIntoView({ block: "center" })`);
    const { x, y, width, height } = await tab.evaluate<DOMRect>(`${row}.getBoundingClientRect()`);
    await tab.click(x + width / 2, y + height / 2);
    await until(() => tab.evaluate<boolean>(`location.hash.includes("record=")`));
    assert.match(await tab.evaluate("location.hash"), /record=1/);
  });

  test("iterates over readable(), cancels it at a break, and throws its error", options, async () => {
    const seen = await run(`
      const [stream, seen] = [tailrace.stream("abc", { codec }), []];
      for await (const value of stream.readable()) seen.push(value);
      for await (const value of stream.readable({ follow: true, cursor: "c" })) if (value === "b") break;
      const stop = new AbortController();
      const onCaughtUp = () => stream.append("d");
      for await (const _ of stream.read({ from: 3, follow: true, onCaughtUp, signal: stop.signal })) stop.abort();
      seen.push(await stream.cursor("c").get());
      try {
        for await (const _ of tailrace.stream("none").readable());
      } catch (error) {
        seen.push(error.reason);
      }
      return [...seen, ...unhandled];`);
    assert.deepEqual(seen, ["a", "b", "c", 1, "STREAM_NOT_FOUND"]);
  });

  test("gives a busy reader the end of a burst without waiting for another frame", options, async () => {
    // A record that was held back would arrive in one chunk with the next heartbeat, ahead of the last append.
    const frames = await run(`${holdChunksBack}
      const [stream, frames] = [tailrace.stream("burst", { codec }), []];
      await stream.create();
      for await (const { frame } of tailrace.services.log.tail({ streams: [{ stream: "burst" }] })) {
        const count = frames.push(frame.case);
        if (count === 1) for (const value of "abcdefgh") await stream.append(value);
        if (count === 1) await stream.describe();
        if (count === 9) await stream.append("last");
        if (count === 10) break;
      }
      await stream.describe();
      return [...frames, ...unhandled];`);
    assert.deepEqual(frames, ["heartbeat", ...Array(9).fill("batch")]);
  });
});
