/** The console's view of a stream's records: browsing, filtering, values, appending and downloading. */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate } from "@bufbuild/protobuf/wkt";
import type { Browser, Locator, Page } from "playwright-core";
import type { Policy } from "../../src/access/policy.ts";
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import { atOffset } from "../../src/client/read/reader.ts";
import type { Record, RecordSchema } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { storePolicy } from "../protocols/support/secured-node.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { checkLooks, markup, rowsOf, withConsole } from "./support/console.ts";
import { button, bytes, range, showsOffsets } from "./support/records.ts";

type NewRecord = MessageInitShape<typeof RecordSchema>;

const timeout = 120_000;
const largeBytes = (1 << 20) - 16;

const policy: Policy = {
  roles: new Map(),
  rules: [
    { subject: "anonymous", allow: ["append", "read", "create", "configure", "delete"], streams: ["shop/*"] },
    { subject: "anonymous", allow: ["view", "create"], streams: ["news"] },
  ],
};

const orders = (first: number, last: number): NewRecord[] =>
  range(first, last).map((at) => ({
    key: bytes(`customer-${at % 40}`),
    headers: at % 30 === 0 ? [{ name: "source", value: bytes(at % 60 === 0 ? "web" : "app=2") }] : [],
    value: bytes(
      `{"order":${9000 + at},"status":"${at % 50 === 7 ? "Refunded" : "paid"}","total":${19 + (at % 83)}.90,` +
        `"items":[{"sku":"KB-${at % 17}","quantity":${1 + (at % 3)}}],"gift":false}`,
    ),
  }));

const awkward = {
  key: Uint8Array.of(0, 0xff, 0x80),
  headers: [
    { name: "twice", value: bytes("one\r\ntwo") },
    { name: "twice", value: Uint8Array.of(0xc3, 0x28) },
    { name: "empty", value: bytes("") },
  ],
  value: bytes("\ufefffirst\r\nsecond\r\n"),
  time: { seconds: 1_700_000_000n, nanos: 123_456_789 },
};

describe("the console's records", ifChromium, () => {
  const folder = temporaryFolder();
  let browser: Browser;
  let node: NodeProcess;
  let connection: Connection;

  const urlOf = (hash: string) => `${node.url}/console/#/streams/${hash}`;
  const open = (hash: string, body: (page: Page) => Promise<void>) =>
    withConsole(browser, urlOf(hash), body, { timezoneId: "Asia/Kolkata" });
  const append = (stream: string, records: NewRecord[]) => connection.client.log.append({ stream, records });
  const link = (page: Page, name: string) => page.getByRole("link", { name, exact: true });
  const content = (page: Page) => page.getByRole("region", { name: "Content of the value" });

  async function stored(stream: string, offset: number): Promise<Record[]> {
    const { batches } = await connection.client.log.read({
      stream,
      start: { at: atOffset(offset) },
      maxBytes: 4 << 20,
    });
    return batches.flatMap(({ records }) => records);
  }

  async function show(page: Page, stream: string, offset: number, more = ""): Promise<string | null> {
    await page.goto(urlOf(`${stream}?record=${offset}${more}`));
    await page.getByRole("heading", { name: `Record ${offset}`, exact: true }).waitFor();
    return await content(page).textContent();
  }

  async function goTo(page: Page, position: string): Promise<void> {
    await page.getByLabel("Go to an offset or a time").fill(position);
    await page.keyboard.press("Enter");
  }

  async function submit(page: Page): Promise<void> {
    await button(page, "Append the record").click();
    await page.getByRole("dialog").waitFor({ state: "detached" });
  }

  async function downloaded(page: Page, trigger: Locator): Promise<Buffer> {
    const [download] = await Promise.all([page.waitForEvent("download"), trigger.click()]);
    return fs.readFileSync(await download.path());
  }

  before(
    async () => {
      const data = path.join(folder, "data");
      await storePolicy(data, policy, []);
      [node, browser] = await Promise.all([startNode({ data }), launchChromium()]);
      connection = connectTo(node.url);
      await append("shop/orders", orders(0, 119));
    },
    { timeout },
  );
  after(async () => {
    connection.close();
    await Promise.all([browser.close(), node.end("SIGKILL")]);
  });

  test("pages from the end, the start and an offset, and every page has a URL", { timeout }, async () => {
    await open("shop/orders", async (page) => {
      await showsOffsets(page, range(119, 70));
      await checkLooks(page, "records-full");
      await link(page, "Older").click();
      await showsOffsets(page, range(69, 20));
      await link(page, "Older").click();
      await page.reload();
      await showsOffsets(page, range(19, 0));
      await link(page, "Newer").click();
      await showsOffsets(page, range(69, 20));
      await page.goBack();
      await showsOffsets(page, range(19, 0));
      await link(page, "Oldest").click();
      await showsOffsets(page, range(0, 49));
      await goTo(page, "90");
      await showsOffsets(page, range(90, 119));
      await link(page, "Record 90").press("Enter");
      await content(page).waitFor();
      await checkLooks(page, "records-detail");
      await page.keyboard.press("Escape");
      await link(page, "Record 90").and(page.locator(":focus")).waitFor();
    });
  });

  test("Enter pages on and on", { timeout }, async () => {
    await open("shop/orders?offset=0", async (page) => {
      await link(page, "Newer").focus();
      for (const offsets of [range(50, 99), range(100, 119)]) {
        await page.keyboard.press("Enter");
        await showsOffsets(page, offsets);
      }
    });
  });

  longTest(
    "shows the first rows of a large page while the others load, and reads none twice",
    { timeout },
    async () => {
      for (let count = 0; count < 60; count++) await append("shop/slow", [{ value: randomBytes(48_000) }]);
      await open("shop/orders", async (page) => {
        await showsOffsets(page, range(119, 70));
        let release = () => {};
        const released = new Promise<void>((resolve) => {
          release = resolve;
        });
        let receivedBytes = 0;
        await page.route("**/Read", async (route) => {
          if (receivedBytes > 48_000) await released;
          const response = await route.fetch();
          receivedBytes += (await response.body()).length;
          await route.fulfill({ response });
        });
        await page.goto(urlOf("shop/slow"));
        await showsOffsets(page, range(59, 57));
        await page.getByText("Offsets 57 to 59, loading more…").waitFor();
        release();
        await showsOffsets(page, range(59, 10));
        assert.equal(Math.floor(receivedBytes / 48_000), 50);
      });
    },
  );

  test("starts at a local time, an ISO time or an age", { timeout }, async () => {
    const first = await append("shop/timed", orders(0, 1));
    await until(() => Date.now() > timestampDate(first.appendTime ?? assert.fail()).getTime() + 2);
    const second = timestampDate((await append("shop/timed", orders(2, 3))).appendTime ?? assert.fail());
    const local = new Date(second.getTime() + 5.5 * 3_600_000).toISOString().slice(0, -1);
    await open("shop/timed", async (page) => {
      for (const [typed, offsets] of [
        [local.replace("T", " ").replaceAll("-", "/"), [2, 3]],
        ["15m", [0, 1, 2, 3]],
        [second.toISOString(), [2, 3]],
        ["2 hours ago", [0, 1, 2, 3]],
      ] as const) {
        await goTo(page, typed);
        await showsOffsets(page, offsets);
      }
      await goTo(page, "2099-1-2 3:04 pm");
      await page.getByText("No record was appended at or after this time").waitFor();
      assert.match(page.url(), /time=2099-01-02T09:34:00.000Z$/);
      await goTo(page, "2026-02-30");
      await page.getByRole("alert").getByText('"2026-02-30" does not exist').waitFor();
    });
  });

  test("explains empty, trimmed and closed streams, and positions that don't exist", { timeout }, async () => {
    const name = "shop/ended";
    await connection.client.streams.createStream({ name });
    await open(name, async (page) => {
      await page.getByText("No records", { exact: true }).waitFor();
      await checkLooks(page, "records-empty");
      await append(name, orders(0, 9));
      await showsOffsets(page, range(9, 0));
      await connection.client.streams.trimStream({ name, logStart: 6n });
      await connection.client.streams.closeStream({ name });
      await page.getByText("The records before offset 6 were trimmed. The stream is closed").waitFor();
      await showsOffsets(page, range(9, 6));
      assert.equal(await button(page, "Append").or(button(page, "Pause")).count(), 0);
      await goTo(page, "2");
      await showsOffsets(page, range(6, 9));
      for (const [query, text] of [
        ["offset=77", "Offset 77 is past the end"],
        ["offset=1e3", '"1e3" is not a position'],
        ["before=-1", '"-1" is not an offset'],
        ["record=x", "no record with this offset"],
        ["record=2", "Record 2 was trimmed"],
        ["record=99", "no record with this offset"],
      ] as const) {
        await page.goto(urlOf(`${name}?${query}`));
        await page.getByText(text).waitFor();
      }
    });
  });

  test("filters by text, key and header, in stored records and in the tail", { timeout }, async () => {
    await append("shop/filtered", [...orders(0, 119), awkward]);
    await open("shop/filtered", async (page) => {
      await page.getByLabel("Filter by text").fill("REFUNDED");
      await showsOffsets(page, [107, 57, 7]);
      await append("shop/filtered", orders(121, 160));
      await showsOffsets(page, [157, 107, 57, 7]);
      await page.getByText("4 matches in offsets 0 to 160 (161 of 161 records)").waitFor();
      await page.getByLabel("Exact key").fill("customer-17");
      await showsOffsets(page, [57]);
      for (const [query, offsets] of [
        ["key=customer-1", [121, 81, 41, 1]],
        ["key=0x00ff80", [120]],
        ['text="order": 9007', [7]],
        ["key=00 ff 80", [120]],
        ["header=source", [150, 90, 60, 30, 0]],
        ["header=source%3Dapp%3D2&offset=0", [30, 90, 150]],
        ["header=twice%3D0xc328", [120]],
        ["text=.*", []],
      ] as const) {
        await page.goto(urlOf(`shop/filtered?${query}`));
        await showsOffsets(page, offsets);
      }
      await page.getByText("No match in the searched range").waitFor();
    });
  });

  longTest("a search can be stopped, ends at its limit, and continues", { timeout }, async () => {
    await append("shop/hay", [{ value: bytes("needle") }]);
    const hay = Array.from({ length: 10_000 }, () => ({ value: bytes("hay") }));
    for (let batch = 0; batch < 26; batch++) await append("shop/hay", hay);
    await open("shop/hay", async (page) => {
      await showsOffsets(page, range(260_000, 259_951));
      let reads = 0;
      await page.route("**/Read", (route) => (reads++ < 3 ? route.continue() : undefined));
      await page.getByLabel("Filter by text").fill("needle");
      await page.getByText("(250 of 260,001 records)").waitFor();
      await button(page, "Stop").click();
      await page.unroute("**/Read");
      await button(page, "Continue").click();
      await page
        .getByText("0 matches in offsets 9751 to 260000 (250,250 of 260,001 records). A search stops")
        .waitFor();
      await checkLooks(page, "records-search");
      await button(page, "Continue").click();
      await showsOffsets(page, [0]);
    });
  });

  test("shows values as they were written", { timeout }, async () => {
    const json = String.raw`{"b":12345678901234567890,"2":1.10,"b":[1e400,-0,{}],"1":"\u00e9\/"}`;
    const values = [json, "[1] // note", "a\0b\u202ec\x1b 👨‍👩‍👧\n", "[1,]"].map(bytes);
    await append("shop/values", [
      ...values.map((value) => ({ value })),
      { key: bytes(""), value: Uint8Array.of(...bytes("café or caf"), 0xe9, ...bytes(" \ufffd")) },
      { value: Uint8Array.of(0, 1, 0xfe, 0x41) },
      awkward,
    ]);
    await open("shop/values", async (page) => {
      await showsOffsets(page, range(6, 0));
      assert.deepEqual(
        (await rowsOf(page, "Records")).slice(0, 3).map((row) => row.slice(2, 4)),
        [
          ["00 ff 80", String.raw`\u{feff}first\r\nsecond\r\n`],
          ["–", "00 01 fe 41"],
          ["empty", "café or caf\\xe9 \ufffd"],
        ],
      );
      const shown = [];
      for (const offset of range(0, 6)) {
        const text = await show(page, "shop/values", offset);
        const form = page.getByRole("radiogroup", { name: "Show the value as" }).locator("label:has(:checked)");
        shown.push([await form.textContent(), text]);
      }
      const indented = `{\n  "b": 12345678901234567890,\n  "2": 1.10,\n  "b": [\n    1e400,\n    -0,\n    {}\n  ],\n  "1": "\\u00e9\\/"\n}`;
      assert.deepEqual(shown, [
        ["JSON", indented],
        ["Text", "[1] // note"],
        ["Text", "a\\0b\\u{202e}c\\u{1b} 👨‍👩‍👧\n"],
        ["Text", "[1,]"],
        ["Text", "café or caf\\xe9 \ufffd"],
        ["Hex", `00000  ${"00 01 fe 41".padEnd(48)} ...A`],
        ["Text", "\\u{feff}first\\r\nsecond\\r\n"],
      ]);
      assert.deepEqual(await rowsOf(page, "Headers"), [
        ["twice", "one\\r\\ntwo"],
        ["twice", "c3 28"],
        ["empty", "empty"],
      ]);
      await page.getByText("2023-11-14T22:13:20.123456789Z").waitFor();
      await page.getByRole("radio", { name: "Hex" }).check();
      await page.reload();
      await content(page).getByText("ef bb bf 66").waitFor();
      await checkLooks(page, "records-hex");
      await page.getByRole("radio", { name: "JSON" }).check();
      await page.getByText("Shown as text, because it is not JSON").waitFor();
    });
  });

  test("markup in keys, headers and values does nothing", { timeout }, async () => {
    const fields = { key: bytes(markup), headers: [{ name: markup, value: bytes(markup) }] };
    const values = [markup, JSON.stringify({ [markup]: markup })];
    await append(
      "shop/markup",
      values.map((value) => ({ ...fields, value: bytes(value) })),
    );
    await open(`shop/markup?text=${encodeURIComponent(markup)}`, async (page) => {
      await showsOffsets(page, [1, 0]);
      assert.deepEqual((await rowsOf(page, "Records"))[1]?.slice(2, 4), [markup, markup]);
      assert.match((await show(page, "shop/markup", 1)) ?? "", /<img id=injected/);
      assert.equal(await show(page, "shop/markup", 0), markup);
      assert.deepEqual(await rowsOf(page, "Headers"), [[markup, markup]]);
      await button(page, "Send again").click();
      assert.equal(await page.getByLabel("Value", { exact: true }).inputValue(), markup);
    });
  });

  longTest(
    "values of 1 MiB don't hang the page, and can be read to their end, copied and saved",
    { timeout },
    async () => {
      const half = largeBytes / 2;
      const large = [
        { value: bytes(`"${"é".repeat(half - 3)}end"`), ending: /éend"$/ },
        { value: bytes(`"${"\\n".repeat(half - 3)}end"`), ending: /\\nend"$/ },
        { value: bytes("[".repeat(half) + "]".repeat(half)), ending: /\n {2}\]\n\]$/ },
        { value: bytes(`[${"0,".repeat(half - 2)}7]`), ending: /0,\n {2}7\n\]$/ },
        { value: bytes(`${"[".repeat(largeBytes - 3)}end`), ending: /\[end$/ },
        { value: Uint8Array.from({ length: largeBytes }, (_, at) => at), ending: /ee ef +\.{16}$/ },
      ];
      for (const { value } of [...large, ...large]) await append("shop/large", [{ value }]);
      await open("shop/large", async (page) => {
        await showsOffsets(page, range(11, 4));
        await link(page, "Older").click();
        await showsOffsets(page, range(3, 0));
        await page.evaluate(`longestMs = 0; new PerformanceObserver((list) => {
        for (const { duration } of list.getEntries()) longestMs = Math.max(longestMs, duration);
      }).observe({ type: "longtask" })`);
        for (const [offset, { value, ending }] of large.entries()) {
          await show(page, "shop/large", offset);
          await button(page, "Previous part").click();
          await until(async () => ending.test((await content(page).textContent()) ?? ""));
          assert.ok((await page.locator("*").count()) < 20_000);
          assert.ok((await downloaded(page, button(page, "Download the value"))).equals(value));
        }
        await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
        await show(page, "shop/large", 3);
        await button(page, "Copy the value").click();
        await until(() =>
          page.evaluate(`navigator.clipboard.readText().then((text) => text.length === ${largeBytes - 1})`),
        );
        await show(page, "shop/large", 5, "&as=text");
        await button(page, "Send again").click();
        await submit(page);
        assert.ok(Buffer.from((await stored("shop/large", 12))[0]?.value ?? []).equals(large[5]?.value ?? bytes("")));
        const longestMs = await page.evaluate<number>("longestMs");
        console.log(`# the longest task with values of 1 MiB: ${longestMs} ms`);
        assert.ok(longestMs < 5_000);
      });
    },
  );

  test("appends exactly the bytes that were typed, once, although a response is lost", { timeout }, async () => {
    await connection.client.streams.createStream({ name: "shop/typed" });
    await open("shop/typed", async (page) => {
      await button(page, "Append").click();
      await page.getByLabel("Value", { exact: true }).fill(' {"n": 1.10}\n');
      await page.getByLabel("Key", { exact: true }).fill("é ");
      await button(page, "Add a header").click();
      await page.getByLabel("Name of header 1").fill("trace");
      await page.getByRole("radiogroup", { name: "Value of header 1" }).getByLabel("Hex").check();
      await page.getByLabel("Value of header 1", { exact: true }).fill("00 f");
      await button(page, "Append the record").click();
      await page.getByRole("alert").getByText("The value of header 1 is not hex").waitFor();
      await page.getByLabel("Value of header 1", { exact: true }).fill("00 fF");
      await checkLooks(page, "records-append");
      await page.route("**/Append", (route) => route.fetch().then(() => route.abort()), { times: 1 });
      await submit(page);
      await page.getByRole("status").getByText("Appended the record at offset 0.").waitFor();
      await showsOffsets(page, [0]);
      const records = await stored("shop/typed", 0);
      assert.deepEqual(
        records.map(({ key, value, headers }) => [key, value, ...headers.map(({ value }) => value)].map(hexOf)),
        [[bytes("é "), bytes(' {"n": 1.10}\n'), Uint8Array.of(0, 0xff)].map(hexOf)],
      );
    });
  });

  test("a stream of JSON rejects other values, and a fenced stream offers its token", { timeout }, async () => {
    const name = "shop/fenced";
    await connection.client.streams.createStream({ name, settings: { contentType: "application/json" } });
    await connection.client.log.fence({ stream: name, token: bytes("writer-7") });
    await open(name, async (page) => {
      await button(page, "Append").click();
      for (const [value, error] of [
        ["{a:1}", "lacks a name in double quotes at line 1, column 2"],
        ["{}", "The stream is fenced"],
      ] as const) {
        await page.getByLabel("Value (JSON)", { exact: true }).fill(value);
        await button(page, "Append the record").click();
        await page.getByRole("alert").getByText(error).waitFor();
      }
      await page.getByLabel("Append with its token, writer-7").check();
      await submit(page);
      assert.equal((await stored(name, 0)).length, 1);
    });
  });

  longTest("a value that would block an input is edited as a file", { timeout }, async () => {
    const values = [bytes("\n".repeat(1_000_000)), new Uint8Array(1_000_000), bytes("é漢 ".repeat(170_000))];
    for (const value of values) await append("shop/lines", [{ key: bytes("k"), value }]);
    await open("shop/lines", async (page) => {
      for (const offset of values.keys()) {
        await show(page, "shop/lines", offset, "&as=hex");
        await button(page, "Send again").click();
        await page.getByText("More than 64.0 kB can't be edited here").waitFor();
        assert.equal(await page.locator("textarea").count(), 0);
        const buffer = randomBytes(offset === 0 ? 10 : 900_000);
        const load = button(page, "Load the value from a file");
        const [chooser] = await Promise.all([page.waitForEvent("filechooser"), load.click()]);
        await chooser.setFiles({ name: "edited.bin", mimeType: "", buffer });
        await page.getByText("bytes, unchanged").waitFor({ state: "detached" });
        await submit(page);
        const [{ key, value } = assert.fail()] = await stored("shop/lines", values.length + offset);
        assert.ok(buffer.equals(value));
        assert.equal(hexOf(key), "6b");
      }
    });
  });

  test("a proxy's rejection of a large append is explained, and not retried", { timeout }, async () => {
    await open("shop/orders", async (page) => {
      await page.route("**/Append", (route) => route.fulfill({ status: 413 }), { times: 1 });
      await button(page, "Append").click();
      await button(page, "Append the record").click();
      await page.getByRole("alert").getByText("A proxy has rejected the request as too large").waitFor();
      assert.deepEqual(await stored("shop/orders", 120), []);
    });
  });

  test("says that a change is waiting, and that Cancel may not stop it", { timeout }, async () => {
    await open("shop/orders", async (page) => {
      await page.route("**/Append", () => {});
      await button(page, "Append").click();
      await button(page, "Append the record").click();
      await page.getByRole("alert").getByText("The node has not confirmed this yet").waitFor();
      await page.keyboard.press("Escape");
      await page.getByRole("status").getByText("The change may be made all the same").waitFor();
    });
  });

  test("doesn't offer to append without the permission", { timeout }, async () => {
    await connection.client.streams.createStream({ name: "news" });
    await open("news", async (page) => {
      await button(page, "Download").waitFor();
      assert.equal(await button(page, "Append").count(), 0);
    });
  });

  test("sends a record again byte for byte, and an edit changes only its field", { timeout }, async () => {
    const stream = "shop/again";
    const mixed = { key: bytes(""), value: bytes("a\rb\nc\r\n") };
    await append(stream, [awkward, mixed, { value: Uint8Array.of(0xff, 0, 13) }]);
    await connection.client.log.append({ stream, records: [{ value: bytes("x") }], writerSequence: bytes("1") });
    await open(stream, async (page) => {
      for (const offset of [0, 1, 2, 3, 0]) {
        await show(page, stream, offset);
        await button(page, "Send again").click();
        if (offset === 3) await page.getByRole("dialog").getByText("Reserved headers are left out").waitFor();
        if ((await stored(stream, 0)).length === 8) {
          await checkLooks(page, "records-again");
          await page.getByLabel("Value", { exact: true }).fill("edited\nlines");
        }
        await submit(page);
      }
      const [first, second, third, fourth, ...copies] = await stored(stream, 0);
      const edited = { ...first, value: bytes("edited\r\nlines") };
      assert.equal(jsonOf(copies), jsonOf([first, second, third, { ...fourth, headers: [] }, edited]));
    });
  });

  test("downloads a range as `read --json` prints it, or as lines that `append` takes", { timeout }, async () => {
    const stream = "shop/saved";
    await append(stream, [...orders(0, 59), { ...awkward, time: { seconds: 5n, nanos: 1_000 } }, { key: bytes("") }]);
    await open(stream, async (page) => {
      const save = button(page, "Download the records");
      await button(page, "Download").click();
      await page.getByLabel("From", { exact: true }).fill("3");
      await checkLooks(page, "records-download");
      const printed = await runCli(node.url, ["read", stream, "--json", "--from", "3"]);
      assert.equal(String(await downloaded(page, save)), String(printed.stdout));

      await page.goto(urlOf(`${stream}?key=customer-7`));
      await button(page, "Download").click();
      await page.getByLabel("Values only").check();
      await page.getByLabel("Until, not including").fill("47");
      assert.deepEqual(await downloaded(page, save), Buffer.from([...(orders(7, 7)[0]?.value ?? []), 10]));

      await page.goto(urlOf(stream));
      await button(page, "Download").click();
      await page.getByLabel("Values only").check();
      await save.click();
      await page.getByRole("alert").getByText("record 60 has a line break").waitFor();

      await page.route("**/Read", () => {});
      await Promise.all([page.waitForRequest("**/Read"), save.click()]);
      const isRead = (request: { url(): string }) => request.url().endsWith("/Read");
      await Promise.all([page.waitForEvent("requestfailed", isRead), button(page, "Cancel").click()]);
    });
  });
});

function hexOf(value: Uint8Array | undefined): string | undefined {
  return value && Buffer.from(value).toString("hex");
}

/** Compares bytes whatever their class. */
function jsonOf(records: unknown): string {
  return JSON.stringify(records, function (this: { [name: string]: unknown }, name, value) {
    const original = this[name];
    return original instanceof Uint8Array ? hexOf(original) : typeof value === "bigint" ? String(value) : value;
  });
}
