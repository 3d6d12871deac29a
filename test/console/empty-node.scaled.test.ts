/** The guide of an empty node. The tests run the commands that the page shows. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import * as fs from "node:fs";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";
import { getRequestListener } from "@hono/node-server";
import { Hono } from "hono";
import { pino } from "pino";
import type { Browser, Page } from "playwright-core";
import { createNode } from "../../src/node.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { startAuditedNode } from "../protocols/support/audited-node.ts";
import { Credentials, issuer } from "../protocols/support/secured-node.ts";
import { smallLog, temporaryFolder } from "../support/data-folder.ts";
import { unless } from "../support/skip.ts";
import { needsPrograms, toolPath } from "../support/tools.ts";
import { until } from "../support/until.ts";
import { type ConsoleOptions, checkLooks, rowsOf, withConsole } from "./support/console.ts";

const options = { ...needsPrograms("curl"), timeout: 120_000 };
const grpcurl = toolPath("grpcurl");
const tools = [
  "curl",
  "TypeScript",
  ...(unless(grpcurl !== undefined, "grpcurl is not installed").skip ? [] : ["grpcurl"]),
];

/** Runs each example of the page in `folder`, and waits until the page shows its record. */
async function runExamples(page: Page, folder: string, names: readonly string[], token = ""): Promise<void> {
  const PATH = [path.dirname(grpcurl ?? process.execPath), process.env["PATH"]].join(path.delimiter);
  const run = (program: string, ...args: string[]) =>
    promisify(execFile)(program, args, { cwd: folder, env: { ...process.env, PATH, TAILRACE_TOKEN: token } });
  await page.getByText("Waiting for the first record").waitFor();
  for (const [at, name] of names.entries()) {
    const text = (await page.getByRole("figure", { name, exact: true }).locator("pre").textContent()) ?? "";
    if (name === "TypeScript") {
      const source = (_: string, entry = "/index") => `"${new URL(`../../src/client${entry}.ts`, import.meta.url)}"`;
      fs.writeFileSync(path.join(folder, "first.ts"), text.replace(/"tailrace\/client(\/\w+)?"/g, source));
      await run(process.execPath, "first.ts");
    } else await run("sh", "-c", text);
    await until(async () => (await rowsOf(page, "First records"))[at]?.join() === `${at},Hello from ${name}`);
  }
}

describe("an empty node", ifChromium, () => {
  let browser: Browser;
  before(async () => {
    browser = await launchChromium();
  });
  after(() => browser.close());

  const startEmpty = () =>
    createNode({
      dataFolder: temporaryFolder(),
      listen: { host: "127.0.0.1", port: 0 },
      log: smallLog,
      logger: pino({ level: "silent" }),
    });

  test("shows commands that work, and their records as they arrive", options, async (t) => {
    const node = await startEmpty();
    t.after(() => node.close());
    const visit = async (page: Page) => {
      await page.getByRole("button", { name: "Copy the example for curl" }).press("Enter");
      assert.ok((await page.evaluate(() => navigator.clipboard.readText())).startsWith(`curl ${node.url}/v1/`));
      await checkLooks(page, "empty-node");
      await runExamples(page, temporaryFolder(), tools);
      await page.getByRole("table", { name: "Streams" }).waitFor();
      await checkLooks(page, "empty-node-arrived");
      await page.getByRole("link", { name: "Open the stream" }).click();
      await page.getByRole("heading", { name: "greetings" }).waitFor();
      await page.goBack();
      await page.getByRole("table", { name: "Streams" }).waitFor();
      assert.equal(await page.getByText("Append your first record").count(), 0);
    };
    await withConsole(browser, `${node.url}/console/`, visit, { permissions: ["clipboard-read", "clipboard-write"] });
  });

  test("fills in the path prefix of a host app", options, async (t) => {
    const node = await startEmpty();
    const app = new Hono().route("/shop/log", node.app);
    const host = http.createServer(getRequestListener(app.fetch, { overrideGlobalObjects: false }));
    t.after(() => node.close().finally(() => host.close()));
    await new Promise<void>((resolve) => host.listen(0, "127.0.0.1", resolve));
    await withConsole(browser, `http://127.0.0.1:${(host.address() as AddressInfo).port}/shop/log/console/`, (page) =>
      runExamples(page, temporaryFolder(), ["curl", "TypeScript"]),
    );
  });

  test("fills in TLS, the caller's kind of credential, and a name that the caller may use", options, async (t) => {
    const folder = temporaryFolder();
    const known = await Credentials.create(folder);
    const rules = [
      { subject: `jwt:${issuer}:writer`, allow: ["create", "append", "view"], streams: ["by-token/*"] },
      { subject: "cert:writer", allow: ["create", "append", "view"], streams: ["by-certificate"] },
      { subject: `jwt:${issuer}:viewer`, allow: ["view"], streams: ["other/*"] },
    ] as const;
    const node = await startAuditedNode(folder, known, { roles: new Map(), rules }, []);
    t.after(() => node.close());
    const visit = (given: ConsoleOptions, body: (page: Page) => Promise<void>) =>
      withConsole(browser, `${node.url}/console/`, body, given);
    const tokenOf = async (name: string) => String((await known.token(name)).headers["authorization"]).slice(7);
    const files = temporaryFolder();
    const { ca, cert, key } = (await known.certificate("writer")).tls;
    const [caPath = "", certPath = "", keyPath = ""] = ["ca.crt", "client.crt", "client.key"].map((name) =>
      path.join(files, name),
    );
    for (const [file, pem] of [
      [caPath, ca],
      [certPath, cert],
      [keyPath, key],
    ] as const)
      fs.writeFileSync(file, String(pem));

    const token = await tokenOf("writer");
    await visit({ token }, async (page) => {
      await runExamples(page, files, tools, token);
      assert.equal((await page.content()).includes(token), false);
    });
    await visit({ clientCertificates: [{ origin: node.url, certPath, keyPath }] }, (page) =>
      runExamples(page, files, tools),
    );
    await visit({ token: await tokenOf("viewer") }, async (page) => {
      await page.getByText("No streams yet").waitFor();
      assert.equal(await page.getByText("Append your first record").count(), 0);
    });
  });
});
