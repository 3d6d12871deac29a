/** The console's view of cursors, groups and dead letters. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { timestampDate } from "@bufbuild/protobuf/wkt";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import type { Browser, Page } from "playwright-core";
import { formatPolicy, type Policy } from "../../src/access/policy.ts";
import { connect, type NodeClient } from "../../src/client/index.ts";
import { ListCursorsResponseSchema } from "../../src/wire/gen/tailrace/v1/consumer_pb.ts";
import { RecordSchema } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { audience, Credentials, issuer, storePolicy } from "../protocols/support/secured-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { checkLooks, markup, rowsOf, withConsole } from "./support/console.ts";

const timeout = 120_000;
const bytes = (text: string) => new TextEncoder().encode(text);
const subject = (name: string) => `jwt:${issuer}:${name}`;

const policy: Policy = {
  roles: new Map(),
  rules: [
    { subject: subject("ana"), allow: ["administer"], streams: [] },
    { subject: subject("ana"), allow: ["append", "read", "create", "configure", "delete"], streams: ["*"] },
    { subject: subject("sam"), allow: ["append", "read", "configure"], streams: ["*"] },
    { subject: subject("reader"), allow: ["read"], streams: ["team/*"] },
  ],
};

type NewRecord = MessageInitShape<typeof RecordSchema>;

const orders = (count: number): NewRecord[] =>
  Array.from({ length: count }, (_, at) => ({
    key: bytes(`order-${at}`),
    value: bytes(JSON.stringify({ order: at, currency: "EUR", total: 19 + at })),
  }));

describe("the console's consumers", ifChromium, () => {
  const folder = temporaryFolder();
  let credentials: Credentials;
  let browser: Browser;
  let node: NodeProcess;
  let api: NodeClient;

  const tokenOf = async (name: string) =>
    (await credentials.token(name)).headers["authorization"]?.slice("Bearer ".length) ?? "";
  const open = async (hash: string, body: (page: Page) => Promise<void>, name = "ana") =>
    withConsole(browser, `${node.url}/console/#/${hash}`, body, { token: await tokenOf(name) });
  const append = (stream: string, records: NewRecord[]) => api.log.append({ stream, records });
  const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
  const offsetOf = async (stream: string, cursor: string) =>
    (await api.consumers.getCursor({ stream, cursor })).cursor?.offset;
  const recordsOf = async (stream: string, offset: bigint) => {
    const { batches } = await api.log.read({
      stream,
      start: { at: { case: "offset", value: offset } },
      maxBytes: 4 << 20,
    });
    return batches.flatMap(({ records }) => records);
  };

  /** Waits until a table has these rows, in the chosen columns. */
  async function shows(page: Page, table: string, columns: number[], expected: string[][]): Promise<void> {
    let shown = "";
    const look = async () => JSON.stringify((await rowsOf(page, table)).map((row) => columns.map((at) => row[at])));
    await until(
      async () => {
        shown = await look();
        return shown === JSON.stringify(expected);
      },
      () => shown,
    );
  }

  /** Appends records, and has a worker of the group give up on each of them in turn. */
  async function fail(stream: string, group: string, deadLetterStream: string, records: NewRecord[]): Promise<void> {
    const { startOffset: offset } = await append(stream, records);
    await api.streams.createStream({ name: deadLetterStream }).catch(() => undefined);
    await api.consumers.setGroup({ stream, group, deadLetterStream, offset });
    await until(async () => {
      const { leaseId, records: leased } = await api.consumers.receiveRecords({ stream, group, maxRecords: 1 });
      const offsets = leased.map(({ offset }) => offset);
      if (offsets.length > 0)
        await api.consumers.releaseRecords({ stream, group, leaseId, offsets, dead: true, error: "<b>no</b>" });
      return (await api.consumers.getGroup({ stream, group })).group?.lag === 0n;
    });
  }

  before(async () => {
    credentials = await Credentials.create(path.join(folder, "keys"));
    await storePolicy(path.join(folder, "data"), policy, []);
    const args = ["--jwt-keys", credentials.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience];
    args.push("--client-share-max-percent", "100");
    [node, browser] = await Promise.all([startNode({ data: path.join(folder, "data"), args }), launchChromium()]);
    api = connect(node.url, { token: await tokenOf("ana") }).services;
  });
  after(async () => {
    await browser.close();
    await node.end("SIGTERM");
  });

  test("cursors and groups appear with their lag as it changes", { timeout }, async () => {
    await open("consumers", async (page) => {
      await page.getByText("No cursors").waitFor();
      await page.getByText("No groups").waitFor();
      await checkLooks(page, "consumers-empty");

      await append("orders/eu", orders(120));
      await api.consumers.commitCursor({ stream: "orders/eu", cursor: "search-index", offset: 108n });
      await api.consumers.receiveRecords({ stream: "orders/eu", group: "billing", maxRecords: 3, leaseMs: 600_000 });
      await shows(page, "Cursors", [0, 1, 3], [["search-indexorders/eu", "12", "108"]]);
      await shows(page, "Groups", [1, 3, 4, 5, 6, 7], [["120", "0", "3", "0", "0", "0"]]);

      const cursors = page.getByRole("table", { name: "Cursors" });
      await append("orders/eu", orders(2_000));
      await cursors.getByRole("img", { name: "growing" }).waitFor();
      await api.consumers.commitCursor({ stream: "orders/eu", cursor: "search-index", offset: 2_119n });
      await cursors.getByRole("img", { name: "shrinking" }).waitFor();
      const position = await cursors.getByRole("link", { name: "2,119" }).getAttribute("href");
      assert.equal(position, "#/streams/orders/eu?offset=2119");

      await fail("payments", "ledger", "payments/failed", orders(1));
      await api.consumers.commitCursor({ stream: "payments", cursor: "warehouse-export", offset: 1n });
      await api.consumers.commitCursor({ stream: "payments", cursor: "x".repeat(255), offset: 0n });
      await page.getByText("x".repeat(255)).waitFor();
      await checkLooks(page, "consumers-full");

      await cursors.getByRole("link", { name: "orders/eu" }).click();
      await shows(page, "Cursors", [0, 1], [["search-index", "1"]]);
      await checkLooks(page, "consumers-of-stream");

      // A node omits the lag while no replica of the stream responds.
      const list = create(ListCursorsResponseSchema, { cursors: [{ stream: "orders/eu", name: "search-index" }] });
      const frames = [
        encodeEnvelope(0, toBinary(ListCursorsResponseSchema, list)),
        encodeEnvelope(128, bytes("grpc-status: 0")),
      ];
      const response = { contentType: "application/grpc-web+proto", body: Buffer.concat(frames) };
      await page.route("**/ListCursors", (route) => route.fulfill(response));
      await shows(page, "Cursors", [1], [["unknown"]]);
    });
  });

  test("a cursor is moved and deleted by keyboard, after a confirmation that names the effect", {
    timeout,
  }, async () => {
    const stream = "moved";
    await append(stream, orders(10));
    // A typed time can't tell two appends of one millisecond apart.
    const appendedMs = Date.now();
    await until(() => Date.now() > appendedMs + 1);
    const { appendTime } = await append(stream, orders(20));
    await api.consumers.commitCursor({ stream, cursor: "audit", offset: 5n });
    await open(`streams/${stream}?tab=consumers`, async (page) => {
      const { keyboard } = page;
      const move = async (keys: string[], text: string, effect: string, offset: bigint) => {
        await button(page, "Move cursor audit of moved").press("Enter");
        await page.getByRole("dialog").waitFor();
        for (const key of keys) await keyboard.press(key);
        await keyboard.type(text);
        await page.getByText(effect).waitFor();
        if (offset === 10n) await checkLooks(page, "consumers-move");
        await keyboard.press("Enter");
        await page.getByRole("dialog").waitFor({ state: "detached" });
        assert.equal(await offsetOf(stream, "audit"), offset);
      };
      assert.ok(appendTime);
      const time = timestampDate({ ...appendTime, nanos: appendTime.nanos - (appendTime.nanos % 1e6) }).toISOString();
      await move(["Tab"], "25", "20 unprocessed records are skipped for good.", 25n);
      await move(["ArrowRight", "Tab"], time, "15 processed records are delivered again.", 10n);
      await move(["ArrowRight", "ArrowRight"], "", "10 processed records are delivered again.", 0n);
      await move(["ArrowLeft"], "", "30 unprocessed records are skipped for good.", 30n);

      await button(page, "Delete cursor audit of moved").press("Enter");
      await page.getByText("Its position in moved is lost: offset 30").waitFor();
      await api.consumers.setCursor({ stream, cursor: "audit", offset: 29n });
      await page.getByText("Its position in moved is lost: offset 29").waitFor();
      await checkLooks(page, "consumers-delete");
      await button(page, "Delete cursor").press("Enter");
      await page.getByText("No cursors").waitFor();
      assert.equal(await offsetOf(stream, "audit"), undefined);
      await until(() => page.evaluate(() => document.activeElement !== document.body));
    });
  });

  test("a move rejects a bad position, a deleted cursor and a stream that was created again", { timeout }, async () => {
    const stream = "replaced";
    const setUp = async () => {
      await append(stream, orders(10));
      await api.consumers.commitCursor({ stream, cursor: "audit", offset: 5n });
    };
    await setUp();
    await open(`consumers/${stream}`, async (page) => {
      await button(page, "Move cursor audit of replaced").click();
      for (const [text, message] of [
        ["1e3", /a whole number/],
        ["11", /The stream ends at offset 10/],
      ] as const) {
        await page.getByLabel("New offset").fill(text);
        await page.getByRole("dialog").getByText(message).first().waitFor();
        assert.ok(await button(page, "Move cursor").isDisabled());
      }
      await page.getByLabel("New offset").fill("7");
      await page.getByText("2 unprocessed records").waitFor();
      // The polls rest, so only the move itself can notice what happens next.
      await page.clock.install();
      await page.waitForResponse("**/GetCursor");
      // A running clock could pass the time of the pause before the command arrives.
      const now = new Date();
      await page.clock.setFixedTime(now);
      await page.clock.pauseAt(now);
      await api.consumers.deleteCursor({ stream, cursor: "audit" });
      await button(page, "Move cursor").click();
      await page.getByRole("alert").getByText("it was deleted").waitFor();
      assert.equal(await offsetOf(stream, "audit"), undefined);
      await page.clock.setSystemTime(new Date());
      await page.clock.resume();
      await button(page, "Cancel").click();

      await setUp();
      await button(page, "Delete cursor audit of replaced").click();
      await api.streams.deleteStream({ name: stream });
      await setUp();
      await button(page, "Delete cursor").click();
      await page.getByRole("dialog").getByRole("alert").waitFor();
      assert.equal(await offsetOf(stream, "audit"), 5n);
    });
  });

  test("a group's page shows its state, moves it and deletes it", { timeout }, async () => {
    const name = { stream: "jobs", group: "mail" };
    await append(name.stream, orders(10));
    await api.consumers.receiveRecords({ ...name, maxRecords: 4, leaseMs: 600_000 });
    await open("consumers/jobs", async (page) => {
      await page.getByRole("link", { name: "mail" }).click();
      await page.reload();
      await page.getByText("This group has no dead-letter stream").waitFor();
      await checkLooks(page, "group-empty");
      await button(page, "Move group mail of jobs").click();
      await page.getByRole("radio", { name: "End" }).check();
      await page.getByText(/10 unprocessed records are skipped for good.*All leases are dropped/).waitFor();
      await api.log.append({ stream: "jobs", records: [{}] });
      await page.getByText("offset 11, the end").waitFor();
      await button(page, "Move group").click();
      await page.getByText("Moved group mail to offset 11").waitFor();
      const { group } = await api.consumers.getGroup(name);
      assert.deepEqual([group?.nextOffset, group?.open], [11n, 0]);

      await button(page, "Delete group mail of jobs").click();
      await button(page, "Delete group").click();
      await page.getByText("There is no such group").waitFor();
      assert.equal((await api.consumers.getGroup(name)).group, undefined);
    });
  });

  test("a group's dead letters are shown as text, and go back unchanged and once", { timeout }, async () => {
    const [stream, dead] = ["team/orders", "team/failed"];
    const hostile = {
      key: bytes(markup),
      headers: [{ name: markup, value: bytes(markup) }],
      value: bytes(markup),
      time: { seconds: 1_700_000_000n, nanos: 123_456_000 },
    };
    const binary = { key: new Uint8Array(0), value: Uint8Array.of(0xff, 0, 0xfe) };
    // The headers of a dead letter don't fit into this record.
    const large = { value: new Uint8Array((1 << 20) - 16).fill(120) };
    const failed = [hostile, binary, ...orders(2), large];
    await fail(stream, "billing", dead, failed);
    await fail("elsewhere", "billing", dead, orders(1));
    await fail(stream, "shipping", dead, [{ value: bytes("of another group") }]);
    // A node failure stores a dead letter twice.
    await append(dead, (await recordsOf(dead, 3n)).slice(0, 1));
    const { highWatermark: end } = await api.log.read({ stream, maxRecords: 1 });
    const copiesOf = (...records: NewRecord[]) => records.map((record) => create(RecordSchema, record));

    await open(`consumers/${stream}?group=billing`, async (page) => {
      const origins = [
        ["7", "3"],
        ["4", "unknown"],
        ["3", "3"],
        ["2", "2"],
        ["1", "1"],
        ["0", "0"],
      ];
      await shows(page, "Dead letters", [1, 2], origins);
      await shows(
        page,
        "Dead letters",
        [5],
        origins.map(([, origin]) => [origin === "unknown" ? "–" : "<b>no</b>"]),
      );
      await page.getByRole("link", { name: "Dead letter 0" }).click();
      await page.reload();
      await page.getByRole("dialog").getByText(markup).first().waitFor();
      const original = await page
        .getByRole("dialog")
        .getByRole("link", { name: "0", exact: true })
        .getAttribute("href");
      assert.equal(original, `#/streams/${stream}?offset=0`);
      await checkLooks(page, "dead-letter");
      await page.keyboard.press("Escape");

      await page.getByRole("checkbox", { name: "Select dead letter 1" }).press("Space");
      await page.getByRole("checkbox", { name: "Select dead letter 0" }).press("Space");
      await button(page, "Send 2 back").press("Enter");
      await page.getByText(/All readers and groups of team.orders/).waitFor();
      await page.getByText(/The dead letters stay in team.failed/).waitFor();
      await checkLooks(page, "dead-letters-send");
      await button(page, "Send 2 records").press("Enter");
      await page.getByText("Sent 2 records back").waitFor();
      assert.deepEqual(await recordsOf(stream, end), copiesOf(hostile, binary));
      await page.reload();
      await until(async () => (await page.getByText("Sent", { exact: true }).count()) === 2);
      await checkLooks(page, "group-full");
    });

    // Another browser knows nothing about the first one.
    await open(`consumers/${stream}?group=billing`, async (page) => {
      await button(page, "Send all back").click();
      await page.getByText(/1 dead letter of unknown origin is left out/).waitFor();
      await button(page, "Send 5 records").click();
      await page.getByText("Sent 2 records back to team/orders. 3 had been sent before").waitFor();
      await button(page, "Send back dead letter 4").click();
      await page.getByText(/may belong to another stream/).waitFor();
      await button(page, "Send 1 record").click();
      await page.getByText("Sent 1 record back").waitFor();
      assert.deepEqual(await recordsOf(stream, end), copiesOf(...failed));

      await page.getByRole("link", { name: "Dead letter 1" }).click();
      await button(page, "Send back").click();
      await page.getByRole("checkbox", { name: /sent back before/ }).check();
      await button(page, "Send 1 record").click();
      await page.getByRole("dialog").waitFor({ state: "detached" });
      assert.deepEqual(await recordsOf(stream, end + 5n), copiesOf(binary));
    });

    await api.consumers.commitCursor({ stream, cursor: "audit" });
    const looksOnly = async (page: Page) => {
      await page.getByRole("table", { name: "Cursors" }).getByText("audit").waitFor();
      await page.getByRole("link", { name: "billing" }).waitFor();
      assert.doesNotMatch(await page.getByRole("main").ariaSnapshot(), /elsewhere|Move|Actions/);
      await page.getByRole("link", { name: "billing" }).click();
      await page.getByRole("link", { name: "Dead letter 0" }).waitFor();
      assert.equal(await page.getByRole("main").locator("button, input").count(), 0);
    };
    await open("consumers", looksOnly, "reader");
  });

  test("a lost response and a partial failure send no dead letter twice", { timeout }, async () => {
    const stream = "flaky";
    await fail(stream, "billing", "flaky-failed", orders(4));
    await open(`consumers/${stream}?group=billing`, async (page) => {
      let appends = 0;
      await page.route("**/Append", async (route) => {
        appends += 1;
        if (appends === 4) await api.log.fence({ stream, token: bytes("writer") });
        if (appends !== 2) return await route.continue();
        const request = route.request();
        const body = new Uint8Array(request.postDataBuffer() ?? []);
        const headers = {
          "content-type": "application/grpc-web+proto",
          authorization: `Bearer ${await tokenOf("ana")}`,
        };
        await (await fetch(request.url(), { method: "POST", headers, body })).arrayBuffer();
        await route.abort();
      });
      await button(page, "Send all back").click();
      await button(page, "Send 4 records").click();
      await page.getByText("Stopped after 2 of 4").waitFor();
      await checkLooks(page, "dead-letters-failure");
      assert.equal((await recordsOf(stream, 4n)).length, 2);
      await page
        .getByRole("dialog")
        .getByText(/flaky is fenced/)
        .waitFor();

      await api.log.fence({ stream });
      await button(page, "Send 2 records").click();
      await page.getByText("Sent 4 records back").waitFor();
      assert.deepEqual(await recordsOf(stream, 4n), (await recordsOf(stream, 0n)).slice(0, 4));

      await api.streams.closeStream({ name: stream });
      await page.getByText(/flaky is closed/).waitFor();
      assert.equal(await page.getByRole("button", { name: /^Send/ }).count(), 0);
    });
  });

  longTest("dead letters come in pages, also if they are large or far apart", { timeout }, async () => {
    const [stream, dead] = ["paged", "paged-failed"];
    await fail(stream, "billing", dead, orders(30));
    const foreign = { headers: [{ name: "tailrace-group", value: bytes("shipping") }] };
    const large = { ...foreign, value: new Uint8Array(700_000) };
    await append(dead, new Array(3_000).fill(foreign));
    for (let count = 0; count < 3; count++) await append(dead, [large]);
    await open(`consumers/${stream}?group=billing`, async (page) => {
      const offsets = (newest: number, count: number) =>
        Array.from({ length: count }, (_, at) => [String(newest - at)]);
      await shows(page, "Dead letters", [1], offsets(29, 25));
      await page.getByRole("link", { name: "Older" }).click();
      await shows(page, "Dead letters", [1], offsets(4, 5));
      await page.goto(`${page.url()}&letter=31`);
      await page.getByText("This group has no such dead letter").waitFor();
      await page.goto(page.url().replace(/before.*/, "before=soon"));
      await page.getByText("that is not an offset").waitFor();
    });
  });

  test("a stopped and a hidden dead-letter route are explained", { timeout }, async () => {
    await Promise.all([append("team/jobs", orders(1)), append("secret", orders(1))]);
    const sam = connect(node.url, { token: await tokenOf("sam") }).services;
    await sam.consumers.setGroup({ stream: "team/jobs", group: "mail", deadLetterStream: "secret" });
    await api.access.setPolicy({ expectedVersion: 1n, policy: formatPolicy({ ...policy, blocked: [subject("sam")] }) });
    const body = async (page: Page) => {
      await shows(page, "Groups", [0, 8], [["mail", "Stopped"]]);
      await page.getByRole("link", { name: "mail" }).click();
      await page.getByText("The dead-letter route has stopped").waitFor();
      await page.getByText("The dead-letter stream is hidden").waitFor();
      assert.doesNotMatch(await page.getByRole("main").ariaSnapshot(), /secret/);
      await checkLooks(page, "group-stopped");
    };
    await open("consumers/team/jobs", body, "reader");
  });

  longTest("over a thousand cursors come in pages, and a search covers all of them", { timeout }, async () => {
    for (const stream of ["many/a", "many/b"]) {
      await append(stream, orders(1));
      for (let first = 0; first < 600; first += 50) {
        const names = Array.from({ length: 50 }, (_, at) => `c${String(first + at).padStart(3, "0")}`);
        await Promise.all(names.map((cursor) => api.consumers.commitCursor({ stream, cursor })));
      }
    }
    await open("consumers/many/a", async (page) => {
      const named = (stream: string, first: number, count: number) =>
        Array.from({ length: count }, (_, at) => [`c${String(first + at).padStart(3, "0")}${stream}`]);
      await shows(page, "Cursors", [0], named("", 0, 50));
      await page.getByRole("link", { name: "Next page" }).click();
      await shows(page, "Cursors", [0], named("", 50, 50));

      await page.getByRole("link", { name: "Consumers" }).first().click();
      const search = page.getByRole("searchbox", { name: "Find by name or stream" });
      await search.fill("C599");
      await shows(page, "Cursors", [0], [["c599many/a"], ["c599many/b"]]);
      await search.fill("many/b");
      await shows(page, "Cursors", [0], named("many/b", 0, 50));
      await page.getByRole("link", { name: "Next page" }).click();
      await page.reload();
      await shows(page, "Cursors", [0], named("many/b", 50, 50));
      await search.fill(markup);
      await page.getByText("No cursor matches").waitFor();
    });
  });
});
