/** examples/answer in Chromium. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import type { Page } from "playwright-core";
import { connect } from "../../src/client/index.ts";
import { ifChromium, startPages } from "../browser/support/pages.ts";
import { read } from "../support/doc-pages.ts";
import { until } from "../support/until.ts";
import { startExample } from "./support/applications.ts";

const answer = "Each word is on two disks before you see it. ";
const shown = (page: Page) => page.evaluate(() => document.body.textContent ?? "");

test("a page follows an answer through a reload, a second tab and a killed leader", {
  timeout: 180_000,
  ...ifChromium,
}, async () => {
  const example = startExample("answer");
  const pages = await startPages({ script: "" });
  try {
    await example.until("it listened", () => /n3 at .* \d+\n/.exec(example.output())?.[0]);
    const [, url = ""] = /Open (\S+)/.exec(example.output()) ?? [];
    const nodes = [...example.output().matchAll(/at (\S+): kill -9 (\d+)/g)].map(([, url = "", pid]) => ({ url, pid }));
    await using tailrace = connect(nodes.map((node) => node.url));
    const [first, second] = [await pages.open(), await pages.open()];

    await first.goto(url);
    await until(async () => (await shown(first)) !== "");
    const name = `answers/${new URL(first.url()).hash.slice(1)}`;
    const { servers } = await tailrace.services.cluster.getServers({ namesMax: 10 });
    const leader = nodes.find(({ url }) => servers.some((s) => s.apiUrl === url && s.leadsStreams.includes(name)));
    assert.ok(leader);
    process.kill(Number(leader.pid), "SIGKILL");
    assert.notEqual(await shown(first), answer);
    await Promise.all([first.reload(), second.goto(first.url())]);

    for (const page of [first, second]) {
      await until(async () => (await page.title()) === "Complete", example.output.bind(example));
      assert.equal(await shown(page), answer);
    }
    assert.equal((await tailrace.stream(name).describe())?.closed, true);
  } finally {
    await pages.close();
    await example.end("SIGTERM");
  }
});

test("the guide shows the files of the example", () => {
  for (const name of ["stub-model.ts", "write.ts", "show.ts"]) {
    const code = fs.readFileSync(new URL(`../../examples/answer/${name}`, import.meta.url), "utf8");
    assert.ok(read("docs/guide/web-app.md").includes(code), name);
  }
});
