/**
 * A page of another origin calls a node with stock clients. test/protocols/pages.quick.test.ts checks the preflight's
 * headers.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { Code } from "@connectrpc/connect";
import type { Page } from "playwright-core";
import { Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { ifChromium, type Pages, startPages } from "./support/pages.ts";

/** A global in the browser. */
declare const stock: typeof import("./support/protocols-page.ts").stock;

const timeout = 120_000;
const fileAt = (relative: string) => fileURLToPath(new URL(relative, import.meta.url));

describe("a page with stock clients", ifChromium, () => {
  const data = path.join(temporaryFolder(), "data");
  let pages: Pages;
  let node: NodeProcess;
  let page: Page;
  before(
    async () => {
      const args = ["build", fileAt("support/protocols-page.ts"), "--target=browser"];
      const script = execFileSync(fileAt("../../node_modules/.bin/bun"), args, {
        encoding: "utf8",
        maxBuffer: 16 << 20,
      });
      pages = await startPages({ script });
      node = await startNode({ data, args: ["--cors-origins", pages.origin] });
      page = await pages.open();
    },
    { timeout },
  );
  after(async () => {
    await pages.close();
    await node.end("SIGTERM");
  });

  test("C034: sees NOT_FOUND and its detail in each protocol", { timeout }, async () => {
    const expected = { code: Code.NotFound, reason: Reason.STREAM_NOT_FOUND, stream: "missing" };
    assert.deepEqual(await page.evaluate((url) => stock.readMissing(url), node.url), Array(6).fill(expected));
  });

  test("C034: sees an error that comes in a trailers-only response", { timeout }, async () => {
    const expected = { code: Code.Unimplemented, reason: Reason.UNSPECIFIED, stream: "" };
    assert.deepEqual(await page.evaluate((url) => stock.callUnknown(url), node.url), [expected, expected]);
  });

  test("appends, and gets each record at once, with the text form of gRPC-Web", { timeout }, async () => {
    const values = [[0], [0xff, 0x0a], [1, 2, 3], Array.from({ length: 70_000 }, (_, at) => at % 256)];
    const { url } = node;
    assert.deepEqual(
      await page.evaluate(({ url, values }) => stock.appendAndTail(url, "text", values), { url, values }),
      values,
    );
  });
});
