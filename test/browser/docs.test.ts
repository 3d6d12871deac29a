/** The web application of the guide, on `tailrace dev` and then on a secured cluster: verbatim except for ports. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import type { Page } from "playwright-core";
import { shellWord } from "../../src/base/shell-word.ts";
import { ChatPage, isCount } from "../examples/support/chat-page.ts";
import { read, root } from "../support/doc-pages.ts";
import { hasNginx, runNginx } from "../support/nginx.ts";
import type { ServerProcess } from "../support/node-process.ts";
import { Reader } from "../support/reader.ts";
import { unless } from "../support/skip.ts";
import { linkPackages } from "../support/web-app.ts";
import { ifChromium, startPages } from "./support/pages.ts";

const guide = "guide/web-app.md";
const withTokens = "guide/users.md";
const timeout = 120_000;

describe("the web application of the guide", ifChromium, () => {
  const reader = new Reader();
  const { shell } = reader;
  const closing: (() => Promise<unknown>)[] = [];
  let page: Page;
  let chat: ChatPage<Page>;
  let nodes: ServerProcess;
  after(async () => {
    for (const close of closing.reverse()) await close();
  });

  async function open(backend: ServerProcess): Promise<void> {
    await page.goto(await backend.until("it listened", () => /Open (\S+)/.exec(backend.output())?.[1]));
  }

  async function assertBundleAnswers(nodes: string): Promise<void> {
    await open(shell.spawn(`env -C web NODES=${nodes} ${shellWord(process.execPath)} server.js`));
    await chat.ask("Count to 3");
    assert.deepEqual((await chat.untilEnded("Done")).answers, ["1 2 3"]);
  }

  test("starts", { timeout }, async () => {
    nodes = await reader.dev(guide);
    closing.push(() => nodes.end("SIGINT"));
    const packages = shell.command(guide, "npm init").split(" bun ")[1]?.split(" ") ?? [];
    linkPackages(
      shell.folder,
      packages.map((name) => name.replace(/\/.*|@\d+$/, "")),
    );
    shell.run(guide, "cp ", { "node_modules/tailrace": shellWord(root) });
    shell.write("server.ts", reader.adapted(shell.read("server.ts")));
    shell.env["PORT"] = "0";
    delete shell.env["NODE_ENV"];
    const pages = await startPages({ script: "" });
    closing.push(() => pages.close());
    page = await pages.open();
    chat = new ChatPage(page);
    // The test must be able to stop the backend, so it doesn't run below npx.
    await open(shell.start(guide, "npx bun server.ts", { "npx bun": process.execPath }));
    await chat.signIn("alice@example.com");
  });

  test("continues an answer although a node is killed, and stops it", { timeout }, async () => {
    await chat.press("Count until I stop you");
    await chat.untilGrown();
    shell.run(guide, "kill -9");
    await chat.untilGrown();
    await chat.press("Stop");
    assert.deepEqual((await chat.untilEnded("Stopped")).answers.map(isCount), [true]);
    assert.deepEqual(shell.notRun(guide), []);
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
  });

  test("runs as the bundle for Fly.io", { timeout }, async () => {
    shell.run("guide/fly.md", "npx bun build");
    await assertBundleAnswers(reader.adapted("http://127.0.0.1:8400"));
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
    shell.env["NODE_EXTRA_CA_CERTS"] = path.join(shell.folder, "certs", "ca.crt");
    await assertBundleAnswers(`https://127.0.0.1:${new URL(proxy.url).port}`);
  });
});

/** Replaces parts of an example. Fails if a part is missing. */
function adapted(code: string, parts: Readonly<Record<string, string>>): string {
  return Object.entries(parts).reduce((changed, [part, by]) => {
    assert.ok(changed.includes(part), `no ${part} in ${code}`);
    return changed.replaceAll(part, by);
  }, code);
}
