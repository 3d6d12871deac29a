/** `useStream` and `useFold` under Strict Mode, in React's development build. */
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

test("the hooks hydrate, render a burst in few steps, follow a changing name and a changing map, and show an outage", {
  ...ifChromium,
  timeout: 120_000,
}, async () => {
  const pages = await startPages({ script: bundleWorker(new URL("support/react-view.ts", import.meta.url)) });
  const settings = { data: temporaryFolder(), args: ["--cors-origins", pages.origin] };
  let node = await startNode(settings);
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

    for (const table of ["closed", "broken"]) {
      const rows = tailrace.stream(table, { codec: json() });
      await rows.append(1, { key: table });
      await view.evaluate(({ show }, table) => show({ table }), table);
      await shows(`streaming 0 ${table},1`);
      await rows.append(2, { key: table });
      await shows(`streaming 1 ${table},2`);
      await (table === "closed" ? rows.close() : tailrace.stream(table).append(Uint8Array.of(0xff)));
      await shows(table === "closed" ? "closed 1 closed,2" : "error");
    }

    const kept = tailrace.stream("kept", { codec: json() });
    await kept.append(1, { key: "k" });
    for (const [props, current] of [
      [{ name: "kept" }, "kept streaming 1 1"],
      [{ table: "kept" }, "streaming 0 k,1"],
    ] as const) {
      await view.evaluate(({ show }, props) => show(props), props);
      await shows(current);
      await node.end("SIGKILL");
      await shows(current.replace("streaming", "streaming stale"));
      node = await startNode({ ...settings, args: [...settings.args, "--listen", new URL(node.url).host] });
      await shows(current);
    }
    await kept.delete();
    await shows("error 0 k,1");

    const { renders, errors } = await view.evaluate(({ renders, errors }) => ({ renders, errors }));
    assert.deepEqual([errors, renders.filter((shown) => /^b .* a\d/.test(shown))], [[], []]);
    assert.ok(renders.length < 100, `${renders.length} renders`);
  } finally {
    await Promise.all([pages.close(), node.end("SIGTERM")]);
  }
});
