/** `offlineOutbox` in Chromium, on plain HTTP: the pages have neither Web Locks nor `crypto.subtle`. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { after, afterEach, before, describe, test } from "node:test";
import type { Page } from "playwright-core";
import { connect, type KeptRecord, type OfflineOutbox, text } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { ifChromium, type Pages, startPages } from "./support/pages.ts";

/** Globals in the browser. */
declare const tailrace: typeof import("../../src/client/index.ts");
declare const outbox: OfflineOutbox<string>;
declare const seen: { records?: KeptRecord<string>[]; errors: string[] };

/** The proxy's handling of an append. */
type Treatment = "forward" | "lose the response" | "hold" | "reject the token";

describe("an offline outbox", ifChromium, () => {
  const timeout = 120_000;
  const folder = temporaryFolder();
  let pages: Pages;
  let node: NodeProcess;
  let proxyUrl: string;
  let treat: () => Treatment = () => "forward";
  /** Each forwards a held append, and resolves with the status of the node's response. */
  const held: (() => Promise<number | undefined>)[] = [];
  const tabs: Page[] = [];

  const proxy = http.createServer(async (request, response) => {
    const { url, method, headers } = request;
    const body = Buffer.concat(await request.toArray().catch(() => []));
    const treatment = method === "POST" && url?.endsWith("/Append") ? treat() : "forward";
    const forward = async () => {
      // Without keep-alive, because Chromium repeats a request that fails on a reused connection.
      const options = { method, headers: { ...headers, connection: "close" } };
      const [answer] = (await once(http.request(`${node.url}${url}`, options).end(body), "response")) as [
        http.IncomingMessage,
      ];
      if (treatment === "lose the response") response.destroy();
      else answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
      return answer.statusCode;
    };
    const rejection = { "content-type": "application/json", "access-control-allow-origin": "*" };
    if (treatment === "hold") held.push(forward);
    else if (treatment === "reject the token") response.writeHead(401, rejection).end('{"code":"unauthenticated"}');
    else await forward();
  });

  before(async () => {
    pages = await startPages();
    node = await startNode({ data: folder, args: ["--cors-origins", "*", "--record-max-bytes", "1000"] });
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    proxyUrl = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  });
  afterEach(async () => {
    await tabs[0]?.context().setOffline(false);
    for (const tab of tabs.splice(0)) await tab.close();
    treat = () => "forward";
    held.length = 0;
  });
  after(async () => {
    await pages.close();
    proxy.closeAllConnections();
    proxy.close();
    await node.end("SIGTERM");
  });

  async function openTab(stream: string, options: { scope?: string; keptMaxBytes?: number } = {}, tab?: Page) {
    const page = tab ?? (await pages.open());
    tabs.push(page);
    await page.evaluate(
      ({ url, stream, options }) => {
        const seen: { records?: unknown; errors: string[] } = { errors: [] };
        const onError = (error: unknown) => seen.errors.push(String(error));
        // Discovery would find the way around the proxy.
        const handle = tailrace
          .connect(url, { resolver: async function* () {} })
          .stream(stream, { codec: tailrace.text });
        const outbox = tailrace.offlineOutbox(handle, { scope: "ana", ...options, onError });
        outbox.watch((records) => Object.assign(seen, { records }));
        Object.assign(globalThis, { outbox, seen });
      },
      { url: proxyUrl, stream, options },
    );
    return page;
  }

  const append = (tab: Page, ...values: string[]) =>
    tab.evaluate((values) => Promise.all(values.map((value) => outbox.append(value))), values);
  const errorsOf = (tab: Page) => tab.evaluate(() => seen.errors.length);
  const atNode = (name: string) => connect(node.url).stream(name, { codec: text });

  /** Waits until the tab's watcher has seen these values. A rejected one is followed by its reason and outcome. */
  async function keeps(tab: Page, ...expected: string[]): Promise<void> {
    let last: string | undefined;
    const describe = () =>
      seen.records
        ?.map(({ value, rejection: why }) => value.slice(0, 9) + (why ? ` ${why.reason} ${why.nothingWritten}` : ""))
        .join();
    const holds = async () => {
      last = await tab.evaluate(describe);
      return last === expected.join();
    };
    await until(holds, () => `${last}`);
  }

  /** Waits until nothing is pending, then compares the stream's values. */
  async function assertStored(tab: Page, stream: string, expected: readonly string[]): Promise<void> {
    await until(() => tab.evaluate(async () => (await outbox.list()).every(({ rejection }) => rejection)));
    const values: string[] = [];
    for await (const { value } of atNode(stream).read()) values.push(value);
    assert.deepEqual(values, expected);
  }

  test("keeps records through a reload, for their scope only, and sends them in order", { timeout }, async () => {
    const tab = await openTab("reloaded");
    assert.deepEqual(await tab.evaluate(() => ["locks" in navigator, "subtle" in crypto]), [false, false]);
    await tab.context().setOffline(true);
    await append(tab, "a", "b");
    await tab.evaluate(() => outbox.append("c", { key: "k", headers: { h: "v" } }));
    await keeps(tab, "a", "b", "c");
    await tab.goto("about:blank");
    await tab.context().setOffline(false);
    await keeps(await openTab("reloaded", { scope: "ben" }));
    await tab.goto(pages.origin);
    await assertStored(await openTab("reloaded", {}, tab), "reloaded", ["a", "b", "c"]);
    const { value: last } = await atNode("reloaded").read({ from: 2 }).next();
    assert.deepEqual([last?.key?.length, last?.headers[0]?.name], [1, "h"]);
  });

  test("stores each record once while two tabs send and responses are lost", { timeout }, async () => {
    let appends = 0;
    treat = () => (appends++ % 3 === 2 ? "forward" : "lose the response");
    const [one, other] = [await openTab("shared"), await openTab("shared")];
    const byId: string[] = [];
    const write = async (tab: Page, name: string) => {
      for (let i = 0; i < 20; i++) byId[(await append(tab, `${name}${i}`))[0] ?? 0] = `${name}${i}`;
    };
    await Promise.all([write(one, "a"), write(other, "b")]);
    await assertStored(one, "shared", byId.flat());
    await keeps(other);
  });

  test("takes over from a tab that hangs mid-send, whose late copy is not stored", { timeout }, async () => {
    const [stuck, other] = [await openTab("stuck"), await openTab("stuck")];
    await keeps(other);
    treat = () => (held.length === 0 ? "hold" : "forward");
    await append(stuck, "a");
    await assertStored(other, "stuck", ["a"]);
    await append(other, "b");
    await assertStored(other, "stuck", ["a", "b"]);
    assert.equal(await held[0]?.(), 400);
    await append(stuck, "c");
    await assertStored(stuck, "stuck", ["a", "b", "c"]);
    await keeps(stuck);
  });

  test("doesn't repeat the record of a tab that was closed before the response", { timeout }, async () => {
    const closed = await openTab("closed-tab");
    treat = () => (held.length === 0 ? "hold" : "forward");
    await append(closed, "a");
    await until(() => held.length === 1);
    await append(closed, "b");
    await closed.close();
    await held[0]?.();
    await assertStored(await openTab("closed-tab"), "closed-tab", ["a", "b"]);
  });

  test("sends at once when the browser goes online, even during a try", { timeout }, async () => {
    const tab = await openTab("online");
    treat = () => (held.length === 0 ? "hold" : "forward");
    await append(tab, "a");
    await until(() => held.length === 1);
    await tab.evaluate(() => dispatchEvent(new Event("online")));
    await assertStored(tab, "online", ["a"]);
    // The first try has not timed out.
    assert.equal(await errorsOf(tab), 0);
  });

  test("keeps records pending while the token is rejected", { timeout }, async () => {
    const tab = await openTab("token");
    treat = () => "reject the token";
    await append(tab, "a");
    await until(async () => (await errorsOf(tab)) > 1);
    await keeps(tab, "a");
    treat = () => "forward";
    await assertStored(tab, "token", ["a"]);
  });

  test("keeps records pending while their prefix is over its quota", { timeout }, async () => {
    await using client = connect(node.url);
    await atNode("over").create();
    await client.services.streams.setQuota({ quota: { prefix: "over", maxBytes: 1n } });
    const tab = await openTab("over");
    await append(tab, "a", "b");
    await until(async () => (await errorsOf(tab)) > 1);
    await keeps(tab, "a", "b");
    await client.services.streams.setQuota({ quota: { prefix: "over" } });
    await assertStored(tab, "over", ["a", "b"]);
  });

  test("sets a rejected record aside until it is discarded, and sends the others", { timeout }, async () => {
    const tab = await openTab("rejected");
    treat = () => "reject the token";
    const [, , id = 0] = await append(tab, "a", "b", "too large".repeat(200), "c", "d");
    treat = () => "forward";
    await assertStored(tab, "rejected", ["a", "b", "c", "d"]);
    const other = await openTab("rejected");
    await keeps(other, "too large LIMIT true");
    await tab.evaluate((id) => outbox.discard(id), id);
    await keeps(other);
  });

  test("continues in a stream that was created again, but not in a closed one", { timeout }, async () => {
    const tab = await openTab("again");
    await append(tab, "a");
    await assertStored(tab, "again", ["a"]);
    await connect(node.url).services.streams.deleteStream({ name: "again" });
    await append(tab, "b");
    await assertStored(tab, "again", ["b"]);
    await atNode("again").close();
    await append(tab, "c");
    await keeps(tab, "c STREAM_CLOSED true");
  });

  test("reports a batch as uncertain if it was first sent longer ago than streams remember", { timeout }, async () => {
    await atNode("forgotten").create();
    const tab = await openTab("forgotten");
    treat = () => "reject the token";
    await append(tab, "a");
    await until(async () => (await errorsOf(tab)) > 0);
    await append(tab, "b");
    await tab.evaluate(() => {
      const { now } = Date;
      Date.now = () => now() + 8 * 86_400_000;
    });
    const errors = await errorsOf(tab);
    await until(async () => (await errorsOf(tab)) > errors + 1);
    treat = () => "forward";
    await assertStored(tab, "forgotten", ["b"]);
    await keeps(tab, "a UNKNOWN_PRODUCER false");
  });

  test("rejects an append beyond keptMaxBytes, until records are sent", { timeout }, async () => {
    const tab = await openTab("limited", { keptMaxBytes: 600 });
    treat = () => "reject the token";
    await append(tab, "a", "b");
    await assert.rejects(append(tab, "c"), /Cannot keep an append to "limited": it would exceed keptMaxBytes \(600\)/);
    treat = () => "forward";
    await keeps(tab);
    await append(tab, "d");
    await assertStored(tab, "limited", ["a", "b", "d"]);
  });

  test("rejects an append when the quota is full, and still sends what it has", { timeout }, async () => {
    const page = await pages.open("other.example");
    const devtools = await page.context().newCDPSession(page);
    await devtools.send("Storage.overrideQuotaForOrigin", { origin: new URL(page.url()).origin, quotaSize: 300_000 });
    const tab = await openTab("quota", {}, page);
    treat = () => "reject the token";
    const kept: string[] = [];
    const fill = async () => {
      for (;;) {
        // Random, because the browser compresses what it stores.
        const value = randomBytes(700).toString("base64");
        await append(tab, value);
        kept.push(value);
      }
    };
    await assert.rejects(fill(), /the browser's storage quota is full/);
    assert.ok(kept.length > 1);
    treat = () => "forward";
    await assertStored(tab, "quota", kept);
  });
});
