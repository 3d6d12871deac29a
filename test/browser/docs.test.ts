/** The web application of the guide, on an open cluster and then on a secured one: verbatim except for ports. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import type { Page } from "playwright-core";
import { shellWord } from "../../src/base/shell-word.ts";
import { connect } from "../../src/client/index.ts";
import { read } from "../support/doc-pages.ts";
import { hasNginx, runNginx } from "../support/nginx.ts";
import type { ServerProcess } from "../support/node-process.ts";
import { Reader } from "../support/reader.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { bundling } from "../support/web-app.ts";
import { ifChromium, startPages } from "./support/pages.ts";

const guide = "guide/web-app.md";
const withTokens = "guide/users.md";
const answer = "Each word is on two disks before you see it. ";
const timeout = 120_000;

describe("the web application of the guide", ifChromium, () => {
  const reader = new Reader();
  const { shell } = reader;
  const closing: (() => Promise<unknown>)[] = [];
  let page: Page;
  let url = "";
  let nodes: ServerProcess;
  let backend: ServerProcess;
  after(async () => {
    for (const close of closing.reverse()) await close();
  });

  async function untilShown(isExpected: (shown: string) => boolean): Promise<void> {
    let shown = "";
    const check = async () => {
      shown = await page.evaluate(() => document.body.textContent ?? "");
      return isExpected(shown);
    };
    await until(check, () => `the page shows "${shown}"`);
  }

  async function startBackend(from: string): Promise<void> {
    reader.save(from);
    shell.write("server.ts", adapted(shell.read("server.ts"), { "port: 3000": "port: 0" }));
    assert.equal(shell.command(from, "npx bun build"), bundling);
    shell.sh(bundling);
    // The test must be able to stop the backend, so it doesn't run below npx.
    backend = shell.start(from, "npx bun server.ts", { "npx bun": process.execPath });
    url = await backend.until("it listened", () => /Open (\S+)/.exec(backend.output())?.[1]);
  }

  /** Returns the name of the answer's stream, once the page shows its first word. */
  async function openAnswer(): Promise<string> {
    await page.goto(url);
    await untilShown((shown) => shown.startsWith("Each") && shown !== answer);
    return `answers/${new URL(page.url()).hash.slice(1)}`;
  }

  test("starts", { timeout }, async () => {
    nodes = await reader.dev(guide);
    closing.push(() => nodes.end("SIGINT"));
    await startBackend(guide);
    const pages = await startPages({ script: "" });
    closing.push(() => pages.close());
    page = await pages.open();
  });

  test("says that an answer is gone", { timeout }, async () => {
    await page.goto(`${url}#${crypto.randomUUID()}`);
    await untilShown((shown) => shown === "This answer has expired.");
  });

  test("ends the page and the writer when an answer is closed", { timeout }, async () => {
    await using tailrace = connect(reader.adapted("http://127.0.0.1:8400"));
    await tailrace.stream(await openAnswer()).close();
    await until(async () => (await page.title()) === "Complete");
    await until(() => /has stopped after \d+ records.*closed/.test(backend.output()), backend.output.bind(backend));
  });

  test("completes an answer although a node is killed", { timeout }, async () => {
    await openAnswer();
    shell.run(guide, "kill -9");
    await untilShown((shown) => shown === answer);
  });

  test("warns when the writer is killed", { timeout }, async () => {
    await openAnswer();
    await backend.end("SIGKILL");
    await untilShown((shown) => shown.endsWith("The writer may have stopped."));
  });

  test("moves to a cluster with users", { timeout }, async () => {
    await nodes.end("SIGINT");
    nodes = await reader.dev(withTokens);
    await startBackend(withTokens);
  });

  test("shows an answer once, although the page is reloaded", { timeout }, async () => {
    await page.goto(url);
    await untilShown((shown) => shown !== "");
    await page.reload();
    await untilShown((shown) => shown === answer);
  });

  test("lists the user's answers, and logs no error", { timeout }, async () => {
    const logged: string[] = [];
    page.on("console", (message) => logged.push(message.text()));
    const name = await openAnswer();
    assert.match(logged.join("\n"), new RegExp(`^My answers: users/alice_40example_2Ecom/${name} \\S+$`));
  });

  test("shows an answer once, although a node is killed", { timeout }, async () => {
    await openAnswer();
    shell.run(withTokens, "kill -9");
    await untilShown((shown) => shown === answer);
  });

  test("moves to the secured cluster, with its keys in variables", { timeout }, async () => {
    await nodes.end("SIGINT");
    for (const issuer of ["", " --issuer"]) shell.run(withTokens, `tailrace keys create${issuer}`);
    await reader.follow("guide/security.md", "Start a secured cluster");
    nodes = await reader.dev("guide/security.md", shell.command(withTokens, "--jwt-issuer-keys"));
    await reader.follow("guide/security.md", "Call it as the administrator");
    for (const rule of ["'jwt:backend:*' view ", "jwt:service"]) shell.run(withTokens, `tailrace acl allow ${rule}`);
    shell.env["BACKEND_KEY"] = shell.read("keys/backend.key");
    shell.env["SERVICE_KEY"] = shell.read("keys/service.key");
    await startBackend(withTokens);
  });

  test("runs as the bundles for Fly.io", { timeout }, async () => {
    for (const program of ["server", "page"]) shell.run("guide/fly.md", `npx bun build ${program}.ts`);
    const backend = shell.spawn(`env -C web ${shellWord(process.execPath)} server.js`);
    await page.goto(await backend.until("it listened", () => /Open (\S+)/.exec(backend.output())?.[1]));
    await untilShown((shown) => shown === answer);
  });

  test("shows an answer through nginx", { timeout, ...unless(hasNginx, "nginx is not installed") }, async () => {
    const [, configuration = ""] = /```nginx\n(.*?)```/s.exec(read("docs/reference/proxies.md")) ?? [];
    const proxy = await runNginx((port) =>
      adapted(configuration, {
        "10.0.0.1:8400": reader.adapted("127.0.0.1:8410"),
        "10.0.0.2:8400": reader.adapted("127.0.0.1:8420"),
        "listen 443": `listen 127.0.0.1:${port}`,
        "/etc/ssl/log.example.com": path.join(shell.folder, "certs", "server"),
      }),
    );
    closing.push(() => proxy.close());
    const nodes = `const nodes = ["https://log.example.com:${new URL(proxy.url).port}"];`;
    shell.write("page.ts", shell.read("page.ts").replace(/const nodes = .*/, nodes));
    assert.ok(shell.read("page.ts").includes(nodes));
    shell.sh(bundling);
    await page.goto(url);
    await untilShown((shown) => shown === answer);
  });
});

/** Replaces parts of an example. Fails if a part is missing. */
function adapted(code: string, parts: Readonly<Record<string, string>>): string {
  return Object.entries(parts).reduce((changed, [part, by]) => {
    assert.ok(changed.includes(part), `no ${part} in ${code}`);
    return changed.replaceAll(part, by);
  }, code);
}
