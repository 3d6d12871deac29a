/** examples/offline-chat in Chromium. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import type { Page } from "playwright-core";
import { ifChromium, startPages } from "../browser/support/pages.ts";
import { read } from "../support/doc-pages.ts";
import { until } from "../support/until.ts";
import { startExample } from "./support/applications.ts";

async function shows(page: Page, messages: string[], unsent: string[]): Promise<void> {
  let shown: string[][] = [];
  const holds = async () => {
    shown = await Promise.all(["#messages li", "#unsent li"].map((list) => page.locator(list).allTextContents()));
    return isDeepStrictEqual(shown, [messages, unsent]);
  };
  await until(holds, () => JSON.stringify(shown));
}

async function write(page: Page, text: string): Promise<void> {
  await page.fill("input", text);
  await page.press("input", "Enter");
}

test("messages written offline survive a reload and their tab, and arrive once", {
  timeout: 180_000,
  ...ifChromium,
}, async () => {
  const example = startExample("offline-chat");
  const pages = await startPages({ script: "" });
  try {
    const url = await example.until("it listened", () => /Open (\S+)#ana /.exec(example.output())?.[1]);
    const [first, second, ben] = [await pages.open(), await pages.open(), await pages.open()];
    await Promise.all([first.goto(`${url}#ana`), second.goto(`${url}#ana`), ben.goto(`${url}#ben`)]);
    await first.evaluate(() => navigator.serviceWorker.ready.then(() => {}));
    await write(first, "hello");
    await shows(ben, ["ana: hello"], []);
    await shows(first, ["ana: hello"], []);

    await first.context().setOffline(true);
    await Promise.all([first.reload(), second.reload()]);
    await until(async () => (await first.title()) === "offline");
    await write(first, "one");
    await shows(first, [], ["one (unsent)"]);
    await shows(second, [], ["one (unsent)"]);
    await write(second, "two");
    await shows(second, [], ["one (unsent)", "two (unsent)"]);
    await Promise.all([first.close(), second.reload()]);
    await shows(second, [], ["one (unsent)", "two (unsent)"]);

    await second.context().setOffline(false);
    for (const page of [second, ben]) await shows(page, ["ana: hello", "ana: one", "ana: two"], []);
  } finally {
    await pages.close();
    await example.end("SIGTERM");
  }
});

test("the guide shows the file of the example", () => {
  const code = fs.readFileSync(new URL("../../examples/offline-chat/chat.ts", import.meta.url), "utf8");
  assert.ok(read("docs/guide/offline.md").includes(code));
});
