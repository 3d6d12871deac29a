/** docs/browser.md: each of its examples, run verbatim except for addresses and paths. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, test } from "node:test";
import { connect, json } from "../../src/client/index.ts";
import { ask, storePolicy } from "../protocols/support/secured-node.ts";
import { TestAuthority } from "../support/certificates.ts";
import { run } from "../support/console-steps.ts";
import { hasNginx, runNginx } from "../support/nginx.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { bundlePage, bundling, createWebApp } from "../support/web-app.ts";
import { ifChromium, type Pages, startPages } from "./support/pages.ts";

const text = fs.readFileSync(new URL("../../docs/browser.md", import.meta.url), "utf8");
const blocks = [...text.matchAll(/```(\w+)\n(.*?)```/gs)].map(([, language, code = ""]) => ({ language, code }));
const [page, build, serve, backend, tokens, nginx] = blocks.map(({ code }) => code);

const timeout = 120_000;
const price = { stock: "TLR", price: 12.5 };
const closing: (() => Promise<unknown>)[] = [];
after(async () => {
  for (const close of closing) await close();
});

/** Replaces parts of an example. Fails if a part is missing. */
function adapted(code = "", parts: Readonly<Record<string, string>>): string {
  return Object.entries(parts).reduce((changed, [part, by]) => {
    assert.ok(changed.includes(part), `no ${part} in ${code}`);
    return changed.replaceAll(part, by);
  }, code);
}

async function assertShows(pages: Pages, expected: string): Promise<void> {
  const opened = await pages.open();
  let shown: string | null = "";
  await until(
    async () => {
      shown = await opened.evaluate(() => document.body.textContent);
      return shown === expected;
    },
    () => `the page shows ${shown}`,
  );
}

test("every example has a test", () => {
  assert.deepEqual(
    blocks.map(({ language }) => language),
    ["ts", "sh", "sh", "ts", "ts", "nginx"],
  );
  assert.equal(build, `${bundling}\n`);
});

test("a page shows a stream", { ...ifChromium, timeout }, async () => {
  const folder = createWebApp();
  const pages = await startPages({ script: "" });
  closing.push(() => pages.close());
  const [, , ...args] = adapted(serve, { "https://app.example": pages.origin }).trim().split(" ");
  const node = await startNode({ data: path.join(folder, "data"), args });
  closing.push(() => node.end("SIGTERM"));
  await connect(node.url).stream("prices", { codec: json() }).append(price);
  pages.script = bundlePage(folder, adapted(page, { "http://127.0.0.1:8400": node.url }));
  await assertShows(pages, "TLR 12.5 ");
});

test("a page shows a stream through nginx, with a token from its backend", {
  ...ifChromium,
  ...unless(hasNginx, "nginx is not installed"),
  timeout,
}, async () => {
  const folder = createWebApp();
  const authority = await TestAuthority.create(path.join(folder, "certs"));
  const server = await authority.server();
  const shop = await authority.client("shop");
  let token = "";
  const pages = await startPages({ script: "", token: () => token });
  closing.push(() => pages.close());
  const data = path.join(folder, "data");
  const rule = { subject: "cert:shop", allow: ["read", "append"], streams: ["prices"] } as const;
  await storePolicy(data, { roles: new Map(), rules: [rule] }, ["prices"]);
  const args = [
    ...["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca],
    ...["--cors-origins", pages.origin, "--trusted-proxies", "127.0.0.1"],
  ];
  const node = await startNode({ data, args, ca: authority.pem });
  closing.push(() => node.end("SIGTERM"));
  const credential = { ca: authority.pem, cert: fs.readFileSync(shop.cert), key: fs.readFileSync(shop.key) };
  const append = { method: "POST", path: "/v1/streams/prices/records", body: JSON.stringify(price) };
  assert.equal((await ask(node.url, append, { tls: credential, headers: {} })).status, 200);
  const { host } = new URL(node.url);

  fs.writeFileSync(path.join(folder, "backend.ts"), adapted(backend, { "localhost:8400": host }));
  const call = `import { tokenForPage } from "./backend.ts"; console.log(await tokenForPage()); process.exit()`;
  const printed = await run(`npx bun -e '${call}'`, process.env, folder);
  token = printed.at(-1) ?? "";
  assert.match(token, /^tailrace_/, printed.join("\n"));

  const proxy = await runNginx((port) =>
    adapted(nginx, {
      "10.0.0.1:8400": host,
      "  server 10.0.0.2:8400;\n": "",
      "listen 443": `listen 127.0.0.1:${port}`,
      "/etc/ssl/log.example.com.crt": server.cert,
      "/etc/ssl/log.example.com.key": server.key,
    }),
  );
  closing.push(() => proxy.close());
  const { port } = new URL(proxy.url);
  const shown = adapted(page, { 'connect("http://127.0.0.1:8400")': "tailrace" });
  const [imports = "", reading] = shown.split("\n\n");
  pages.script = bundlePage(
    folder,
    [imports, adapted(tokens, { "log.example.com": `log.example.com:${port}` }), reading].join("\n"),
  );
  await assertShows(pages, "TLR 12.5 ");
});
