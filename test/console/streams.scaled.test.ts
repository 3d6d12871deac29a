/** The tree of streams and the page of one stream, in Chromium. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { after, before, describe, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { setTrailerStatus } from "@connectrpc/connect/protocol-grpc-web";
import type { Browser, Locator, Page } from "playwright-core";
import { present } from "../../src/base/assert.ts";
import { connect } from "../../src/client/index.ts";
import { ErrorDetailSchema, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { rest } from "../cluster/support/rest-calls.ts";
import { startAuditedNode } from "../protocols/support/audited-node.ts";
import { Credentials, issuer } from "../protocols/support/secured-node.ts";
import { archiveArgs, archiveSegments, fillSegments } from "../support/archived-streams.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";
import { checkLooks, markup, rowsOf, withConsole } from "./support/console.ts";

const options = { timeout: 120_000 };
const data = temporaryFolder();
const archive = temporaryFolder();
const utf8 = (text: string) => new TextEncoder().encode(text);
const button = (within: Page | Locator, name: string) => within.getByRole("button", { name, exact: true });
const link = (page: Page, name: string) => page.getByRole("main").getByRole("link", { name, exact: true });
const namesOf = async (page: Page) => (await rowsOf(page, "Streams")).map(([name]) => name);

/** Waits until `read` returns the value. */
async function expectSoon<T>(read: () => Promise<T>, expected: T): Promise<void> {
  let last = "";
  const matches = async () => {
    last = JSON.stringify(await read());
    return last === JSON.stringify(expected);
  };
  await until(matches, () => `${last} is not ${JSON.stringify(expected)}`);
}

async function openDialog(page: Page, name: string): Promise<Locator> {
  await button(page, name).click();
  return page.getByRole("dialog");
}

async function confirm(dialog: Locator, name: string): Promise<void> {
  await button(dialog, name).click();
  await dialog.waitFor({ state: "detached" });
}

describe("the console's streams", ifChromium, () => {
  let browser: Browser;
  let node: NodeProcess;
  let client: ReturnType<typeof connect>;
  before(async () => {
    [browser, node] = await Promise.all([launchChromium(), startNode({ data, args: archiveArgs(archive) })]);
    client = connect(node.url);
  }, options);
  after(() => Promise.all([browser.close(), client.close(), node.end("SIGKILL")]));

  const open = (route: string, body: (page: Page) => Promise<void>) =>
    withConsole(browser, `${node.url}/console/#/streams${route}`, body);
  const get = async (name: string) => present((await client.services.streams.getStream({ name })).stream, "it exists");
  const append = (stream: string, count: number, bytes = 100) => {
    const records = Array.from({ length: count }, () => ({ value: utf8("1".repeat(bytes)) }));
    return client.services.log.append({ stream, records });
  };

  test("the tree shows live figures and states, and opens by keyboard", options, async () => {
    const { streams, log } = client.services;
    await streams.createStream({ name: "sessions", settings: { idleTtlS: 9_000n } });
    const filled = { clicks: 9_400, "invoices-2026": 310, "orders/eu/de": 1_200, "orders/eu/fr": 860, "orders/us": 5 };
    for (const [name, count] of Object.entries({ ...filled, "payments/card": 70, "payments/sepa": 9, wal: 52 })) {
      await append(name, count);
    }
    await streams.closeStream({ name: "invoices-2026" });
    await log.fence({ stream: "wal", token: utf8("writer-7") });
    await open("", async (page) => {
      const shown = async () => (await rowsOf(page, "Streams")).map((row) => [0, 1, 2, 6].map((at) => row[at]));
      await expectSoon(shown, [
        ["clicks", "Open", "9,400", "never"],
        ["invoices-2026", "Closed", "310", "never"],
        ["orders/ 3 streams", "", "", ""],
        ["payments/ 2 streams", "", "", ""],
        ["sessions", "Open", "0", "in 2 h if idle"],
        ["wal", "Fenced", "52", "never"],
      ]);

      await link(page, "clicks").focus();
      for (const key of ["ArrowDown", "ArrowDown", "ArrowRight"]) await page.keyboard.press(key);
      await link(page, "eu/").waitFor();
      for (const key of ["ArrowDown", "ArrowRight"]) await page.keyboard.press(key);
      const below = async () => (await namesOf(page)).slice(2, 7);
      await expectSoon(below, ["orders/ 3 streams", "eu/ 2 streams", "de", "fr", "us"]);

      await until(async () => {
        await append("clicks", 10);
        return /^[1-9][\d,.]*\/s$/.test((await rowsOf(page, "Streams"))[0]?.[3] ?? "");
      });
      await checkLooks(page, "streams-tree");
      await page.keyboard.press("Enter");
      await expectSoon(() => namesOf(page), ["de", "fr"]);
      assert.equal(new URL(page.url()).hash, "#/streams?prefix=orders/eu/");
      await expectSoon(() => page.evaluate("document.activeElement.className"), "card");
      await page.goBack();
      await page.reload();
      await expectSoon(below, ["orders/ 3 streams", "eu/ 2 streams", "de", "fr", "us"]);

      await page.keyboard.press("/");
      await page.keyboard.type("EU/");
      await expectSoon(() => namesOf(page), ["orders/eu/de", "orders/eu/fr"]);
      assert.match(page.url(), /q=EU\//);
      await page.getByRole("radio", { name: "System" }).click();
      await link(page, "_meta").click();
      await link(page, "Settings").click();
      await page.getByText("Digest").waitFor();
      assert.equal(await page.getByRole("main").getByRole("button").count(), 0);
    });
  });

  test("markup in URLs, searches, content types and fence tokens stays text", options, async () => {
    const name = `long/${"x".repeat(250)}`;
    const contentType = `text/plain; a=${markup}`;
    await client.services.streams.createStream({ name: "origin", settings: { contentType } });
    await client.services.streams.forkStream({ name, source: "origin" });
    await client.services.log.fence({ stream: name, token: utf8(markup.slice(0, 64)) });
    await open(`/${name}?tab=settings`, async (page) => {
      await page.getByText(contentType).waitFor();
      await link(page, "origin").waitFor();
      await page.getByText(markup.slice(0, 64), { exact: true }).waitFor();
      await checkLooks(page, "stream-long-name");
      await (await openDialog(page, "Unfence")).getByText(markup.slice(0, 64)).waitFor();
      const typed = encodeURIComponent(markup);
      for (const [route, text] of [
        [`/${typed}`, `No stream can have the name "${markup}"`],
        [`?prefix=${typed}&open=${typed}`, `No name begins with "${markup}"`],
        [`?page=~${typed}`, "Invalid page_token"],
        [`?q=${typed}`, `No name contains "${markup}"`],
      ] as const) {
        await page.goto(`${node.url}/console/#/streams${route}`);
        await page.getByText(text).waitFor();
      }
      await checkLooks(page, "streams-no-match");
    });
  });

  test("a stream is created by keyboard, with sizes and durations as people type them", options, () =>
    open("?prefix=made/", async (page) => {
      await button(page, "Create stream").press("Enter");
      const dialog = page.getByRole("dialog");
      await dialog.waitFor();
      await page.keyboard.press("End");
      await page.keyboard.type("one");
      for (const text of ["application/json", "1", "7", "1.5 GB", "", "30 min"]) {
        await page.keyboard.press("Tab");
        await page.keyboard.type(text);
      }
      await page.keyboard.press("Enter");
      await dialog.getByText('Retention by age: "7" is not valid. Give a duration with its unit').waitFor();
      await checkLooks(page, "streams-create");
      await dialog.getByLabel("Retention by age", { exact: true }).fill("7 days");
      await page.keyboard.press("Enter");
      await page.getByRole("heading", { name: "made/one" }).waitFor();
      const { contentType, replicationFactor, retentionAgeS, retentionBytes, idleTtlS } =
        (await get("made/one")).settings ?? {};
      assert.deepEqual(
        [contentType, replicationFactor, retentionAgeS, retentionBytes, idleTtlS],
        ["application/json", 1n, 604_800n, 1_500_000_000n, 1_800n],
      );
    }),
  );

  test("a lower retention needs a confirmation, and another client's change is not overwritten", options, async () => {
    const name = "configured";
    const { streams, consumers } = client.services;
    await streams.createStream({ name, settings: { recordMaxBytes: 123_457n } });
    await append(name, 40);
    await consumers.setCursor({ stream: name, cursor: "billing", offset: 3n });
    await open(`/${name}?tab=settings`, async (page) => {
      const dialog = await openDialog(page, "Configure");
      await streams.updateStream({ name, settings: { segmentMaxAgeS: 90n } });
      await page.getByText("90 seconds").waitFor();
      await dialog.getByLabel("Largest batch").fill("1MiB");
      await button(dialog, "Save settings").click();
      await dialog.getByText(/Another client has changed the settings\. .* is now 90 seconds\./).waitFor();
      assert.equal((await get(name)).settings?.batchMaxBytes, 0n);
      await confirm(dialog, "Save settings");
      assert.equal((await get(name)).settings?.batchMaxBytes, 1_048_576n);
      await page.getByText(/^1(\.0)? ?MiB$/).waitFor();

      await openDialog(page, "Configure");
      await dialog.getByLabel("Retention by age", { exact: true }).fill("1h");
      await dialog.getByText("No record is beyond it yet").waitFor();
      const appendedMs = Number((await get(name)).lastAppendTime?.seconds) * 1_000;
      await until(() => Date.now() > appendedMs + 2_000);
      await dialog.getByLabel("Retention by age", { exact: true }).fill("1s");
      await dialog.getByText("up to 40 records (offsets 0 to 39;").waitFor();
      await dialog.getByText("Not yet processed by: 1 cursor (billing).").waitFor();
      await checkLooks(page, "stream-configure");
      await button(dialog, "Save settings").click();
      await dialog.getByText("Confirm that first").waitFor();
      assert.equal((await get(name)).settingsVersion, 3n);
      await dialog.getByRole("checkbox").check();
      await confirm(dialog, "Save settings");
      const { retentionAgeS, segmentMaxAgeS, recordMaxBytes } = (await get(name)).settings ?? {};
      assert.deepEqual([retentionAgeS, segmentMaxAgeS, recordMaxBytes], [1n, 90n, 123_457n]);
    });
  });

  test("a snapshot is shown and downloaded, and a trim deletes it only on request", options, async () => {
    const name = "shop/stock";
    const state = JSON.stringify({ apples: 3, note: markup });
    const save = (offset: bigint, text: string) =>
      client.services.streams.setSnapshot({ name, offset, contentType: "application/json", value: utf8(text) });
    await append(name, 20);
    await save(5n, '"earlier"');
    await open(`/${name}?tab=snapshot`, async (page) => {
      await page.getByText('"earlier"').waitFor();
      await save(10n, state);
      await button(page, "Load the latest").click();
      await page.getByText('"apples"').waitFor();
      await checkLooks(page, "stream-snapshot");
      const [download] = await Promise.all([
        page.waitForEvent("download"),
        button(page, "Download the snapshot").click(),
      ]);
      assert.equal(fs.readFileSync(await download.path(), "utf8"), state);

      await link(page, "Settings").click();
      for (const drops of [false, true]) {
        const dialog = await openDialog(page, "Trim");
        await dialog.getByLabel("First offset to keep").fill("15");
        await dialog.getByLabel("Delete the snapshot at offset 10 too").setChecked(drops);
        await dialog.getByText(drops ? "This deletes the snapshot and 6 records" : "This deletes 9 records").waitFor();
        if (!drops) await checkLooks(page, "stream-trim-snapshot");
        await confirm(dialog, "Trim stream");
        const { logStart, snapshot } = await get(name);
        assert.deepEqual([logStart, snapshot?.offset], drops ? [15n, undefined] : [9n, 10n]);
      }
    });
  });

  test("trim, fence, close and delete name what is lost, and then do it", options, async () => {
    const name = "shop/orders";
    const { consumers } = client.services;
    await append(name, 2_000);
    for (const [cursor, offset] of Object.entries({ billing: 500n, search: 1_900n })) {
      await consumers.setCursor({ stream: name, cursor, offset });
    }
    await consumers.setGroup({ stream: name, group: "mailers" });
    await append("shop/refunds", 1);
    await consumers.setGroup({ stream: "shop/refunds", group: "payers", deadLetterStream: name });
    for (const [subscription, streams] of Object.entries({ packers: "shop/*", others: "other/*" })) {
      await client.services.push.setSubscription({ name: subscription, streams, pull: true });
    }
    const subscribed = "Undelivered records are lost for 1 subscription (packers).";
    const routed = "It takes the dead letters of 1 group (payers of shop/refunds).";
    await open(`/${name}?tab=settings`, async (page) => {
      const dialog = await openDialog(page, "Trim");
      await dialog.getByLabel("First offset to keep").fill("2001");
      await button(dialog, "Trim stream").click();
      await dialog.getByText('Cannot trim to "2001". Give an offset from 1 to 2,000.').waitFor();
      await confirm(dialog, "Cancel");
      await checkLooks(page, "stream-settings");
      await openDialog(page, "Trim");
      await dialog.getByLabel("First offset to keep").fill("1,000");
      await dialog.getByText(/This deletes 1,000 records \(offsets 0 to 999; about 10\d\.\d kB\)/).waitFor();
      await dialog.getByText("Not yet processed by: 1 cursor (billing) and 1 group (mailers).").waitFor();
      await dialog.getByText(subscribed).waitFor();
      await checkLooks(page, "stream-trim");
      const detail = { desc: ErrorDetailSchema, value: { reason: Reason.FATE_UNKNOWN, todo: "Use a producer" } };
      const trailer = setTrailerStatus(new Headers(), new ConnectError("Unknown", Code.Unavailable, {}, [detail]));
      const unknown = { contentType: "application/grpc-web+proto", headers: Object.fromEntries(trailer) };
      await page.route("**/TrimStream", (route) => route.fulfill(unknown), { times: 1 });
      await button(dialog, "Trim stream").click();
      await dialog.getByText("UnknownA change may have been made all the same").waitFor();
      await confirm(dialog, "Trim stream");
      assert.equal((await get(name)).logStart, 1_000n);

      for (const token of ["first", "", "second"]) {
        await openDialog(page, token === "" ? "Unfence" : "Fence");
        await dialog.getByText(/Every writer .* is rejected/).waitFor();
        if (token !== "") await dialog.getByLabel("Fence token").fill(token);
        if (token !== "") await dialog.getByText(routed).waitFor();
        if (token === "first") await checkLooks(page, "stream-fence");
        await confirm(dialog, token === "" ? "Remove fence" : "Set fence");
        assert.equal(new TextDecoder().decode((await get(name)).fence), token);
        await page.getByText(token === "" ? "Open" : "Fenced", { exact: true }).waitFor();
      }

      await (await openDialog(page, "Close")).getByText("It keeps its 1,000 records.").waitFor();
      await dialog.getByText(routed).waitFor();
      await dialog.getByLabel("Reason").selectOption("stopped");
      await confirm(dialog, "Close stream");
      assert.equal((await get(name)).closed, true);
      await page.getByText("Closed: stopped").waitFor();
      await button(page, "Close").waitFor({ state: "detached" });

      await page.route("**/ListGroups", (route) => route.abort());
      await (await openDialog(page, "Delete")).getByText("Groups may send their dead letters to it.").waitFor();
      await confirm(dialog, "Cancel");
      await page.unroute("**/ListGroups");

      await (await openDialog(page, "Delete")).getByText("with 1,000 records (offsets 1,000 to 1,999;").waitFor();
      await dialog.getByText("Deleted with it: 2 cursors (billing, search) and 1 group (mailers).").waitFor();
      await dialog.getByText(routed).waitFor();
      await dialog.getByText(subscribed).waitFor();
      await checkLooks(page, "stream-delete");
      await confirm(dialog, "Delete stream");
      await assert.rejects(get(name), /not_found/);
      assert.equal(new URL(page.url()).hash, "#/streams");
    });
  });

  test("no confirmation reaches a stream that was created again", options, async () => {
    const name = "reborn";
    await open(`/${name}?tab=settings`, async (page) => {
      await page.getByText("There is no stream of this name").waitFor();
      await checkLooks(page, "stream-missing");
      await append(name, 3);
      await button(page, "Trim").waitFor();
      // The page must not learn of the new stream before it sends the changes.
      let release = () => {};
      const released = new Promise<void>((resolve) => {
        release = resolve;
      });
      await page.route("**/GetStream", (route) => released.then(() => route.continue()));
      await page.waitForRequest("**/GetStream");
      await client.services.streams.deleteStream({ name });
      await append(name, 5);
      const untouched = await get(name);
      for (const [verb, submit, field] of [
        ["Configure", "Save settings", "Largest batch"],
        ["Fence", "Set fence", "Fence token"],
        ["Trim", "Trim stream", "First offset to keep"],
        ["Close", "Close stream"],
        ["Delete", "Delete stream"],
      ] as const) {
        const dialog = await openDialog(page, verb);
        if (field !== undefined) await dialog.getByLabel(field).fill("2");
        await button(dialog, submit).click();
        await dialog.getByRole("alert").getByText("Open it again.").waitFor();
        await confirm(dialog, "Cancel");
      }
      assert.deepEqual(await get(name), untouched);
      release();
      await page.getByText("This stream was deleted and created again").waitFor();
      await client.services.streams.deleteStream({ name });
      await page.getByText("This stream was deleted, or has expired").waitFor();
    });
  });

  longTest("an archived stream shows its parts, and its oldest records", options, async () => {
    await fillSegments(node.url, "history");
    await archiveSegments(node.url, "history");
    await open("/history?offset=0", async (page) => {
      await page.getByText(/Size\s*4\.2 MB\s*On disk\s*1\.8 MB\s*Archived\s*3\.6 MB/).waitFor();
      await until(async () => /history 0/.test((await rowsOf(page, "Records")).join()));
    });
  });

  longTest("with many streams, the page loads and shows only a few hundred names", { timeout: 300_000 }, async () => {
    const { streams } = client.services;
    const others = (await streams.listStreams({ pageSize: 1_000 })).streams;
    await Promise.all(others.map(({ name }) => streams.deleteStream({ name })));
    const number = (at: number, digits: number) => String(at).padStart(digits, "0");
    const [prefixes, each] = [50, 100];
    const half = prefixes * each;
    const last = number(half - 1, 4);
    const names = Array.from({ length: half }, (_, at) => [
      `flat-${number(at, 4)}`,
      `a/${number(at % prefixes, 2)}/${number(at, 4)}`,
    ]).flat();
    const createSome = async () => {
      for (let name = names.pop(); name !== undefined; name = names.pop()) await streams.createStream({ name });
    };
    await Promise.all(Array.from({ length: 100 }, createSome));
    await open("", async (page) => {
      const sizes: number[] = [];
      page.on("requestfinished", async (request) => {
        const size = request.url().endsWith("/ListStreams") && (await request.sizes().catch(() => undefined));
        if (size) sizes.push(size.responseBodySize);
      });
      const ends = async () => {
        const shown = await namesOf(page);
        return [shown.length, shown[0], shown.at(-1)];
      };
      await expectSoon(ends, [100, `a/ ${half.toLocaleString("en")} streams`, "flat-0098"]);
      await link(page, "Next page").click();
      await expectSoon(ends, [100, "flat-0099", "flat-0198"]);
      await link(page, "Previous page").click();
      await button(page, "Streams below a/").click();
      for (let at = 0; at < 9; at++) await button(page, `Streams below a/0${at}/`).click();
      // `a/` and the last seven prefixes are open.
      await expectSoon(() => page.getByRole("button", { expanded: true }).count(), 8);
      await link(page, "0008").waitFor();
      await expectSoon(async () => (await namesOf(page)).length, 100 + 8 * 21);
      await link(page, `Show all ${each} streams`).last().click();
      await expectSoon(ends, [each, "0008", number(half - prefixes + 8, 4)]);
      await link(page, "Streams").click();
      await page.getByRole("searchbox").fill(last);
      await expectSoon(() => namesOf(page), [`a/${prefixes - 1}/${last}`, `flat-${last}`]);
      assert.ok(sizes.length > 0 && Math.max(...sizes) < 20_000, `responses of ${sizes} bytes`);
    });
  });

  test("a caller gets straight to its prefix, and is offered only what it may do", options, async () => {
    const folder = temporaryFolder();
    const known = await Credentials.create(folder);
    const rules = [
      { subject: `jwt:${issuer}:viewer`, allow: ["view"], streams: ["orders/eu/*"] },
      { subject: `jwt:${issuer}:viewer`, allow: ["delete"], streams: ["orders/eu/fr"] },
    ] as const;
    const names = ["orders/eu/de", "orders/eu/fr", "orders/us/secret", "secret"];
    const secured = await startAuditedNode(folder, known, { roles: new Map(), rules }, names);
    const token = present((await known.token("viewer")).headers["authorization"], "it is set").replace("Bearer ", "");
    const visit = async (page: Page) => {
      const buttons = () => page.getByRole("main").getByRole("button").allTextContents();
      await expectSoon(() => namesOf(page), ["orders/eu/de", "orders/eu/fr"]);
      assert.doesNotMatch(await page.getByRole("main").ariaSnapshot(), /secret|System|Replicas|Create/);
      await link(page, "orders/eu/de").click();
      await link(page, "Settings").click();
      await page.getByText("Digest").waitFor();
      assert.deepEqual(await buttons(), []);
      await page.goto(`${secured.url}/console/#/streams/orders/eu/fr?tab=settings`);
      await expectSoon(buttons, ["Delete"]);
      await (await openDialog(page, "Delete")).getByText("You may not list them").waitFor();
      await page.goto(`${secured.url}/console/#/streams/secret`);
      await page.getByText("You may not view a stream of this name").waitFor();
      assert.deepEqual(
        secured.logged().filter(({ outcome, subject }) => outcome === "denied" && subject.endsWith("viewer")),
        [],
      );
    };
    await withConsole(browser, `${secured.url}/console/`, visit, { token }).finally(() => secured.close());
  });

  test("a user lists its own streams by name or newest first", options, async () => {
    const folder = temporaryFolder();
    const known = await Credentials.create(folder);
    const rules = [{ subject: `jwt:${issuer}:*`, allow: ["view"], streams: ["users/{sub}/*"] }] as const;
    const names = ["users/ada/recipes", "users/ada/trip", "users/bob/secret", "users/ada/budget"];
    const secured = await startAuditedNode(folder, known, { roles: new Map(), rules }, names);
    const token = present((await known.token("ada")).headers["authorization"], "it is set").replace("Bearer ", "");
    const visit = async (page: Page) => {
      await expectSoon(() => namesOf(page), ["users/ada/budget", "users/ada/recipes", "users/ada/trip"]);
      await page.getByText("Newest first").click();
      await expectSoon(() => namesOf(page), ["users/ada/budget", "users/ada/trip", "users/ada/recipes"]);
      await checkLooks(page, "streams-newest");
    };
    await withConsole(browser, `${secured.url}/console/`, visit, { token }).finally(() => secured.close());
  });

  test("a stream shows its replicas, and becomes unavailable when they die", options, () =>
    withCluster({ nodes: ["n0", "n1", "n2"] }, async (cluster) => {
      await rest(cluster.node(0), "PUT", "streams/single", '{"replicationFactor": 1}');
      await rest(cluster.node(0), "PUT", "streams/triple");
      await rest(cluster.node(0), "POST", "streams/single/records", "x");
      const { leader } = (await rest(cluster.node(0), "GET", "streams/single")).replicas;
      const holder = Number(leader.slice(1));
      await withConsole(browser, `${cluster.node((holder + 1) % 3).url}/console/`, async (page) => {
        const shown = async () => (await rowsOf(page, "Streams"))[0]?.filter((_, at) => [1, 2, 7].includes(at));
        await expectSoon(shown, ["Open", "1", "1"]);
        await page.getByText(/^3 led by n\d$/).waitFor();
        await checkLooks(page, "streams-cluster");
        await cluster.node(holder).end("SIGKILL");
        await expectSoon(shown, ["Unavailable", "–", "1"]);
        await link(page, "single").click();
        await page.getByText(`Its replicas are on ${leader}.`).waitFor();
        await checkLooks(page, "stream-unavailable");
        await cluster.node(holder).restart();
        await page.getByText("Open", { exact: true }).waitFor();
      });
    }),
  );
});
