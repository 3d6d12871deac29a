/**
 * Web pages in Chromium.
 * @module
 */

import { spawnSync } from "node:child_process";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { type Browser, chromium, type Page } from "playwright-core";
import { isLong } from "../../support/long.ts";
import { unless } from "../../support/skip.ts";
import { waitMaxMs } from "../../support/until.ts";
import { bundlePage, createWebApp } from "../../support/web-app.ts";

/** The headless shell is Chromium without its user interface, and opens a page with a quarter of the CPU time. */
const programs = isLong ? ["chromium"] : ["chromium-headless-shell", "chromium"];
const [executablePath = ""] = spawnSync("which", programs, { encoding: "utf8" }).stdout?.split("\n") ?? [];
export const ifChromium = unless(executablePath !== "", "Chromium is not installed");

/** Only the browser resolves these names, to this machine. */
const hosts = ["app.example", "other.example", "log.example.com"] as const;

const code = 'import * as tailrace from "tailrace/client";\nObject.assign(globalThis, { tailrace });\n';
const html = '<!doctype html><link rel="icon" href="data:,"><script type="module" src="/page.js"></script>';

/** A browser, and the web server of its pages. */
export interface Pages {
  /** The script that all pages load. By default it exposes the client library as `tailrace`. */
  script: string;
  /** Origin of the pages of `app.example`. */
  readonly origin: string;
  open(host?: (typeof hosts)[number]): Promise<Page>;
  close(): Promise<void>;
}

/** @param options.token The response to GET /token. */
export async function startPages(options: { script?: string; token?: () => string } = {}): Promise<Pages> {
  const { script = bundlePage(createWebApp(), code), token } = options;
  const server = http.createServer(({ url }, response) => {
    if (url === "/page.js") response.setHeader("content-type", "text/javascript").end(pages.script);
    else if (url === "/token") response.end(token?.());
    else response.setHeader("content-type", "text/html").end(html);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  const browser = await launchChromium();
  // The browser doesn't know the authority of the nodes' certificates.
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(waitMaxMs);
  const pages: Pages = {
    script,
    origin: `http://${hosts[0]}:${port}`,
    async open(host = hosts[0]) {
      const page = await context.newPage();
      await page.goto(`http://${host}:${port}`);
      return page;
    },
    async close() {
      await browser.close();
      server.close();
    },
  };
  return pages;
}

export function launchChromium(): Promise<Browser> {
  return chromium.launch({
    executablePath,
    // Chromium has no sandbox for root.
    chromiumSandbox: process.getuid?.() !== 0,
    args: [`--host-resolver-rules=${hosts.map((host) => `MAP ${host} 127.0.0.1`).join()}`, "--disable-quic"],
  });
}
