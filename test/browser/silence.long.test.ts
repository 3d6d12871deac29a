/** Silent connections in the runtimes that `test/client/bad-links.scaled.test.ts` can't run in, and copies of a fork. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startLink } from "../support/faulty-link.ts";
import { startNode } from "../support/node-process.ts";
import { bundleWorker, startWorker } from "../support/workerd.ts";
import { ifChromium, startPages } from "./support/pages.ts";

declare const tailrace: typeof import("../../src/client/index.ts");

/** Below the deadline of an append. */
const timeout = 55_000;

test("a page appends once past its dead connections", { ...ifChromium, timeout }, async () => {
  const pages = await startPages();
  const node = await startNode({ data: temporaryFolder(), args: ["--cors-origins", pages.origin] });
  try {
    using link = await startLink(node.url);
    const page = await pages.open();
    const append = async (url: string) => {
      const stream = tailrace.connect(url).stream("page", { codec: tailrace.text });
      const { offset } = await stream.append("a");
      await Promise.all([1, 2, 3, 4, 5, 6].map(() => stream.describe()));
      return offset;
    };
    await page.evaluate(append, link.url);
    link.silence();
    assert.equal(await page.evaluate(append, link.url), 1);
  } finally {
    await Promise.all([pages.close(), node.end("SIGKILL")]);
  }
});

test("a Worker appends once past its dead connections", { timeout }, async () => {
  const script = bundleWorker(new URL("../client/support/relay-worker.ts", import.meta.url));
  const worker = await startWorker({ folder: temporaryFolder(), script });
  const node = await startNode({ data: temporaryFolder() });
  try {
    using link = await startLink(node.url);
    const append = async () => (await fetch(worker.url, { method: "POST", body: link.url })).text();
    await append();
    link.silence();
    assert.equal(await append(), "1");
  } finally {
    await Promise.all([worker.end("SIGKILL"), node.end("SIGKILL")]);
  }
});

test("a fork survives copies of its request, and their aborts", { timeout }, async () => {
  const node = await startNode({ data: temporaryFolder() });
  try {
    await using client = connect(node.url);
    await Promise.all(Array.from({ length: 3_000 }, () => client.stream("source").append(new Uint8Array(4_000))));
    const request = { name: "fork", source: "source", settings: { batchMaxBytes: 4_096n } };
    const fork = (maxMs: number) => client.services.streams.forkStream(request, { signal: AbortSignal.timeout(maxMs) });
    await Promise.all([
      fork(timeout),
      fork(100)
        .catch(() => {})
        .then(() => fork(timeout)),
    ]);
    assert.equal((await client.stream("fork").describe())?.nextOffset, 3_000);
  } finally {
    await node.end("SIGKILL");
  }
});
