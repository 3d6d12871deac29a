/** The console in Chromium, where it is hosted: behind a proxy, in another app, and beside its users' content. */
import assert from "node:assert/strict";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, describe, test } from "node:test";
import { getRequestListener } from "@hono/node-server";
import { Hono } from "hono";
import { pino } from "pino";
import type { Browser, Page } from "playwright-core";
import { createNode } from "../../src/node.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { smallLog, temporaryFolder } from "../support/data-folder.ts";
import { hasNginx, runNginx } from "../support/nginx.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { withConsole } from "./support/console.ts";

const timeout = 120_000;

const node = await createNode({
  dataFolder: temporaryFolder(),
  listen: { host: "127.0.0.1", port: 0 },
  log: smallLog,
  logger: pino({ level: "silent" }),
});
const app = new Hono()
  .route("/shop/log", node.app)
  .get("/framing", (c) => c.html('<iframe src="/shop/log/console/"></iframe>'));
const host = http.createServer(getRequestListener(app.fetch, { overrideGlobalObjects: false }));
await new Promise<void>((resolve) => host.listen(0, "127.0.0.1", resolve));
const hostUrl = `http://127.0.0.1:${(host.address() as AddressInfo).port}`;
after(async () => {
  host.close();
  await node.close();
});

/** Creates a stream whose reads have this content type, and returns its URL. */
async function publish(name: string, type: string, body: string): Promise<string> {
  const url = `${node.url}/v1/stream/${name}`;
  const response = await fetch(url, { method: "PUT", headers: { "content-type": type }, body });
  assert.equal(response.status, 201, await response.text());
  return url;
}

describe("the console", ifChromium, () => {
  let browser: Browser;
  before(async () => {
    browser = await launchChromium();
  });
  after(() => browser.close());

  /** Opens each way in, and checks that the page gets its answers from below the prefix, and asks nowhere else. */
  async function assertWorksBelow(base: string): Promise<void> {
    await withConsole(browser, `${base}/console/`, async (page) => {
      const requested: string[] = [];
      page.on("request", (request) => requested.push(request.url()));
      for (const entry of ["", "/", "/console"]) {
        await page.goto("about:blank");
        await page.goto(`${base}${entry}#/access`);
        // The navigation appears when the node has said who the caller is.
        await page.getByRole("navigation").getByRole("link", { name: "Cluster", exact: true }).waitFor();
        assert.equal(page.url(), `${base}/console/#/access`);
      }
      assert.ok(requested.includes(`${base}/tailrace.v1.AccessService/GetCaller`));
      assert.deepEqual(
        requested.filter((url) => !url.startsWith(base)),
        [],
      );
    });
  }

  async function withPage(url: string, body: (page: Page, messages: string[]) => Promise<void>): Promise<void> {
    await using page = await browser.newPage();
    const messages: string[] = [];
    page.on("console", (message) => messages.push(message.text()));
    await page.goto(url);
    await body(page, messages);
  }

  test("works below a prefix that nginx removes", {
    timeout,
    ...unless(hasNginx, "nginx is not installed"),
  }, async () => {
    const nginx = await runNginx(
      (port) => `server { listen 127.0.0.1:${port}; location /ops/log/ { proxy_pass ${node.url}/; } }`,
    );
    try {
      await assertWorksBelow(`${nginx.url}/ops/log`);
    } finally {
      await nginx.close();
    }
  });

  test("works when the node is mounted in another app", { timeout }, () => assertWorksBelow(`${hostUrl}/shop/log`));

  test("can't be framed, not even by its own origin", { timeout }, () =>
    withPage(`${hostUrl}/framing`, async (page) => {
      const frames = page.mainFrame().childFrames();
      assert.deepEqual(
        frames.map((frame) => frame.url()),
        ["chrome-error://chromewebdata/"],
      );
    }),
  );

  test("takes no markup from a string, and runs no other script, not even from a stream", { timeout }, async () => {
    const code = "document.title = 'taken'";
    const src = await publish("script", "text/javascript", code);
    await withPage(`${node.url}/console/`, async (page) => {
      await assert.rejects(
        page.evaluate(() => document.body.insertAdjacentHTML("beforeend", "<b>")),
        /TrustedHTML/,
      );
      // A policy of its own gets an attacker past Trusted Types, so this part tests `script-src` alone.
      await page.evaluate(`{
        globalThis.blocked = [];
        addEventListener("securitypolicyviolation", (event) => {
          if (event.effectiveDirective === "script-src-elem") blocked.push(event.blockedURI);
        });
        trustedTypes.createPolicy("default", { createScript: String, createScriptURL: String });
        for (const fields of ${JSON.stringify([{ text: code }, { src }])}) {
          document.body.append(Object.assign(document.createElement("script"), fields));
        }
      }`);
      const blocked = () => page.evaluate<string[]>("blocked");
      await until(async () => (await blocked()).length === 2 || (await page.title()) === "taken");
      assert.deepEqual((await blocked()).sort(), [src, "inline"]);
    });
  });

  test("can't send data to another origin", { timeout }, () =>
    withPage(`${node.url}/console/`, async (page) => {
      await assert.rejects(
        page.evaluate((url) => fetch(url, { mode: "no-cors" }), hostUrl),
        /Failed to fetch/,
      );
    }),
  );

  test("shares its origin with no document that a writer has stored", { timeout }, async () => {
    const script = `<script xmlns="http://www.w3.org/1999/xhtml">console.log("ran")</script>`;
    const documents = {
      "text/html": script,
      "application/xhtml+xml": script,
      "text/xml": script,
      "image/svg+xml": `<svg xmlns="http://www.w3.org/2000/svg">${script}</svg>`,
    };
    for (const [at, [type, body]] of Object.entries(documents).entries()) {
      const url = await publish(`document-${at}`, type, body);
      await withPage("about:blank", async (page, messages) => {
        // A browser downloads markup. It must stay harmless behind a proxy that drops that header.
        const { "content-disposition": disposition, ...headers } = Object.fromEntries((await fetch(url)).headers);
        assert.equal(disposition, "attachment");
        await page.route(url, (route) => route.fulfill({ headers, body }));
        await page.goto(url);
        assert.equal(await page.evaluate("origin"), "null", type);
        // Reads of the other protocols never have the writer's content type.
        await page.goto(`${node.url}/v1/streams/document-${at}/records?format=text`);
        assert.equal(await page.evaluate("document.contentType"), "text/plain");
        assert.ok(!messages.includes("ran"), type);
      });
    }
  });
});
