/** `useStream` under Strict Mode, in React's development build. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { renderToString } from "react-dom/server";
import { connect, json } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { bundleWorker } from "../support/workerd.ts";
import { ifChromium, startPages } from "./support/pages.ts";
import { viewOf } from "./support/react-view.ts";

/** A global in the browser. */
declare const hydrate: typeof import("./support/react-view.ts").hydrate;

test("the hook hydrates, renders a burst in few steps, and follows a changing name", {
  ...ifChromium,
  timeout: 120_000,
}, async () => {
  const pages = await startPages({ script: bundleWorker(new URL("support/react-view.ts", import.meta.url)) });
  const node = await startNode({ data: temporaryFolder(), args: ["--cors-origins", pages.origin] });
  try {
    await using tailrace = connect(node.url);
    const [a, b] = [tailrace.stream("a", { codec: json() }), tailrace.stream("b", { codec: json() })];
    const html = renderToString(viewOf(tailrace, { name: "a" }));
    assert.equal(html, "a loading");
    await Promise.all([a.create(), b.append("b1")]);
    const page = await pages.open();
    const view = await page.evaluateHandle((given) => hydrate(given), { url: node.url, html, name: "a" });
    const shows = (text: string) =>
      until(
        async () => (await page.textContent("main")) === text,
        () => text,
      );
    await shows("a streaming");
    await a.appendAll(Array.from({ length: 5_000 }, (_, at) => ({ value: `a${at}` })));
    await shows("a streaming 5000 a4999");

    await view.evaluate(({ show }) => show({ name: "b", valuesMax: 2 }));
    await shows("b streaming 1 b1");
    await b.appendAll(
      ["b2", "b3", "b4", "b5"].map((value) => ({ value })),
      { close: true, closeReason: "stopped" },
    );
    await shows("b closed 2 b5 stopped");
    await view.evaluate(({ show }) => show({ name: "missing", waitForStreamMs: 50 }));
    await shows("missing error RequestError");
    await view.evaluate(({ show }) => show({}));
    await shows("idle");

    const { renders, errors } = await view.evaluate(({ renders, errors }) => ({ renders, errors }));
    assert.deepEqual([errors, renders.filter((shown) => /^b .* a\d/.test(shown))], [[], []]);
    assert.ok(renders.length < 100, `${renders.length} renders`);
  } finally {
    await Promise.all([pages.close(), node.end("SIGTERM")]);
  }
});
