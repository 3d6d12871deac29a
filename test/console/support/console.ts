/**
 * The console in Chromium.
 * @module
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { createRequire } from "node:module";
import type { AxeResults } from "axe-core";
import type { Browser, BrowserContextOptions, Page } from "playwright-core";
import { eventually } from "../../support/eventually.ts";
import { isLong } from "../../support/long.ts";
import { waitMaxMs } from "../../support/until.ts";

const axeSource = fs.readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

const desktop = { width: 1360, height: 860 };
const phone = { width: 360, height: 740 };

/** It makes an element and runs a script if a page treats it as HTML. `withConsole` notices both. */
export const markup = `"'><img id=injected src=x onerror="alert(1)"></pre><script>alert(2)</script>`;

export interface ConsoleOptions extends BrowserContextOptions {
  /** Signs in with this token first. */
  readonly token?: string;
}

/**
 * Opens the console in a new profile, and runs `body`. Fails if the page throws, violates its Content-Security-Policy,
 * runs injected markup, or sends a request to anywhere but the node.
 * @param url The node's URL, then `/console/` and the fragment.
 */
export async function withConsole(
  browser: Browser,
  url: string,
  body: (page: Page) => Promise<void>,
  { token, ...options }: ConsoleOptions = {},
): Promise<void> {
  // The browser doesn't know the authority of the nodes' certificates.
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: desktop, ...options });
  context.setDefaultTimeout(waitMaxMs);
  const page = await context.newPage();
  const faults: string[] = [];
  page.on("pageerror", (error) => faults.push(error.stack ?? error.message));
  page.on("dialog", (dialog) => void dialog.dismiss().then(() => faults.push(`alert: ${dialog.message()}`)));
  page.on("console", (message) => {
    // The browser reports failed requests as errors, too.
    if (message.type() === "error" && !message.text().startsWith("Failed to load")) faults.push(message.text());
  });
  page.on("request", (request) => {
    if (new URL(request.url()).origin !== new URL(url).origin) faults.push(`request to ${request.url()}`);
  });
  try {
    await page.goto(url);
    if (token !== undefined) await signIn(page, token);
    await body(page);
    assert.equal(await page.locator("#injected").count(), 0);
    assert.deepEqual(faults, []);
  } catch (error) {
    const shown = await page.locator("body").ariaSnapshot({ timeout: 2_000 }).catch(String);
    console.log(`---- ${page.url()}\n${shown.slice(0, 3_000)}\n${faults.join("\n")}`);
    throw error;
  } finally {
    await context.close();
  }
}

export async function signIn(page: Page, token: string): Promise<void> {
  await page.getByLabel("Token", { exact: true }).fill(token);
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "Access", exact: true }).waitFor();
}

/** The texts of a table's cells, without its header. */
export function rowsOf(page: Page, table: string): Promise<string[][]> {
  return page
    .getByRole("table", { name: table, exact: true })
    .locator("tbody > tr")
    .evaluateAll((rows) => rows.map((row) => [...row.children].map((cell) => cell.textContent?.trim() ?? "")));
}

let checkedViews = 0;

/**
 * Checks the page as it is now, in light on a desktop and in dark on a phone: axe finds no serious fault, and nothing
 * is wider than the screen. If TAILRACE_TEST_SCREENSHOTS names a folder, saves pictures of both themes and sizes there.
 */
export async function checkLooks(page: Page, name: string): Promise<void> {
  const folder = process.env["TAILRACE_TEST_SCREENSHOTS"];
  if (!(await page.evaluate("'axe' in globalThis"))) await page.evaluate(axeSource);
  const looks = [
    { colorScheme: "dark", viewport: phone, suffix: "phone" },
    ...(folder === undefined ? [] : [{ colorScheme: "dark", viewport: desktop, suffix: "dark" } as const]),
    { colorScheme: "light", viewport: desktop, suffix: "light" },
  ] as const;
  // axe is slow, so outside the long tier the looks take turns.
  const chosen = looks[checkedViews++ % looks.length]?.suffix;
  for (const { colorScheme, viewport, suffix } of looks) {
    await page.setViewportSize(viewport);
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    await page.locator(`html[data-theme=${colorScheme}]`).waitFor();
    if (folder !== undefined) await page.screenshot({ path: `${folder}/${name}-${suffix}.png`, fullPage: true });
    // Charts follow a new size a frame later.
    await eventually(async () => {
      const width = await page.evaluate(() => document.documentElement.scrollWidth);
      assert.ok(width <= viewport.width, `${name} is ${width} pixels wide on a screen of ${viewport.width}`);
    });
    if (!isLong && suffix !== chosen) continue;
    const { violations } = await page.evaluate<AxeResults>("axe.run({ resultTypes: ['violations'], preload: false })");
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    const found = serious.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`));
    assert.deepEqual(found, [], `${name}, ${suffix}`);
  }
}
