/** Web pages of another origin use a node: over HTTP/1.1 without TLS, and over HTTP/2 with TLS and tokens. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import type { Page } from "playwright-core";
import { connect, text } from "../../src/client/index.ts";
import { Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { audience, Credentials, issuer, storePolicy } from "../protocols/support/secured-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { Metrics } from "../support/metrics.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until, waitMaxMs } from "../support/until.ts";
import { ifChromium, type Pages, startPages } from "./support/pages.ts";

/** A global in the browser: the exports of `tailrace/client`. */
declare const tailrace: typeof import("../../src/client/index.ts");

const timeout = 120_000;

/** Follows streams in a page. Returns a function that lists the values received so far, and any errors. */
async function follow(page: Page, url: string, streams: readonly string[], token?: string) {
  const read = await page.evaluateHandle(
    ({ url, streams, token }) => {
      const values: string[] = [];
      const client = tailrace.connect(url, { token });
      const followOne = async (name: string) => {
        const stream = client.stream(name, { codec: tailrace.text });
        for await (const { value } of stream.read({ follow: true })) values.push(value);
      };
      for (const name of streams) followOne(name).catch((error) => values.push(`${name}: ${error}`));
      return values;
    },
    { url, streams, token },
  );
  return () => read.jsonValue();
}

describe("a page", ifChromium, () => {
  const folder = temporaryFolder();
  let pages: Pages;
  let node: NodeProcess;
  const start = async (...args: string[]) =>
    await startNode({ data: path.join(folder, "plain"), args: ["--cors-origins", pages.origin, ...args] });
  before(async () => {
    pages = await startPages();
    node = await start();
  });
  after(async () => {
    await pages.close();
    await node.end("SIGTERM");
  });

  test("appends JSON, and follows it", { timeout }, async () => {
    const page = await pages.open();
    const read = await page.evaluate(async (url) => {
      const orders = tailrace.connect(url).stream("orders", { codec: tailrace.json<{ id: number }>() });
      const ids: number[] = [];
      await orders.append({ id: 1 });
      for await (const { value } of orders.read({ follow: true })) {
        ids.push(value.id);
        if (value.id === 3) break;
        await orders.append({ id: value.id + 1 });
      }
      return ids;
    }, node.url);
    assert.deepEqual(read, [1, 2, 3]);
    await page.close();
  });

  test("can't call the node from an origin that isn't allowed", { timeout }, async () => {
    const page = await pages.open("other.example");
    const failure = await page.evaluate(async (url) => {
      const records = tailrace.connect(url).stream("orders").read();
      return await records.next().then(() => "none", String);
    }, node.url);
    assert.match(failure, /^RequestError: no response from http.*Failed to fetch.*scheme and port, and CORS$/);
    await page.close();
  });

  test("keeps following after the node restarts", { timeout }, async () => {
    const expected: string[] = [];
    const append = async (value: string) => {
      await connect(node.url).stream("restarted", { codec: text }).append(value);
      expected.push(value);
    };
    await append("first");
    const page = await pages.open();
    const read = await follow(page, node.url, ["restarted"]);
    const areRead = () => until(async () => (await read()).length === expected.length);
    for (const signal of ["SIGTERM", "SIGKILL"] as const) {
      await areRead();
      await node.end(signal);
      node = await start("--listen", new URL(node.url).host);
      for (let i = 0; i < 3; i++) await append(`${i} after ${signal}`);
    }
    await areRead();
    assert.deepEqual(await read(), expected);
    await page.close();
  });

  test("keeps appending and following after the device was offline", { timeout }, async () => {
    const backend = connect(node.url).stream("offline", { codec: text });
    await backend.append("before");
    const page = await pages.open();
    const read = await follow(page, node.url, ["offline"]);
    await until(async () => (await read()).length === 1);
    await page.context().setOffline(true);
    const failed = page.waitForEvent("requestfailed", {
      predicate: (request) => request.url().endsWith("/Append"),
      timeout: waitMaxMs,
    });
    const appended = page.evaluate(async (url) => {
      return (await tailrace.connect(url).stream("offline").append(new TextEncoder().encode("page"))).offset;
    }, node.url);
    await failed;
    await backend.append("backend");
    await page.context().setOffline(false);
    assert.equal(await appended, 2);
    let values: string[] = [];
    const hasAll = async () => {
      values = await read();
      return values.length >= 3;
    };
    await until(hasAll, () => values.join("\n"));
    assert.deepEqual(values, ["before", "backend", "page"]);
    await page.close();
  });

  test("leaves nothing open when it is closed", { timeout }, async () => {
    const tails = async () => (await Metrics.of(node.url)).get("tailrace_tails");
    const page = await pages.open();
    await follow(page, node.url, ["orders"]);
    await until(async () => (await tails()) === 1);
    await page.close();
    await until(async () => (await tails()) === 0);
  });
});

describe("a page with a token", ifChromium, () => {
  const folder = temporaryFolder();
  const streams = Array.from({ length: 20 }, (_, i) => `news/${i}`);
  let credentials: Credentials;
  let pages: Pages;
  let node: NodeProcess;
  let token: string;
  before(async () => {
    pages = await startPages();
    credentials = await Credentials.create(path.join(folder, "certs"));
    const rule = { subject: `jwt:${issuer}:ana`, allow: ["read", "append"], streams: ["news/*"] } as const;
    await storePolicy(path.join(folder, "data"), { roles: new Map(), rules: [rule] }, [
      ...streams,
      "news/own",
      "internal",
    ]);
    const { server, authority, keySet } = credentials;
    const args = [
      ...["--tls-cert", server.cert, "--tls-key", server.key, "--cors-origins", pages.origin],
      ...["--jwt-keys", keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience],
    ];
    node = await startNode({ data: path.join(folder, "data"), args, ca: authority.pem });
    const { headers } = await credentials.token("ana");
    token = (headers["authorization"] ?? "").slice("Bearer ".length);
  });
  after(async () => {
    await pages.close();
    await node.end("SIGTERM");
  });

  test("may do what the policy allows, and otherwise gets the reason and a hint", { timeout }, async () => {
    const page = await pages.open();
    const outcomes = await page.evaluate(
      async ({ url, token }) => {
        const client = tailrace.connect(url, { token });
        const append = async (name: string) => {
          try {
            return (await client.stream(name).append(new Uint8Array(1))).offset;
          } catch (error) {
            if (!(error instanceof tailrace.RequestError)) throw error;
            return { reason: error.detail?.reason, todo: error.todo, nothingWritten: error.nothingWritten };
          }
        };
        return [await append("news/own"), await append("internal")];
      },
      { url: node.url, token },
    );
    const todo = "Ask an administrator of the cluster to allow it";
    assert.deepEqual(outcomes, [0, { reason: Reason.DENIED, todo, nothingWritten: true }]);
    await page.close();
  });

  test("follows 20 streams over one connection", { timeout }, async () => {
    const page = await pages.open();
    const read = await follow(page, node.url, streams, token);
    await page.evaluate(
      async ({ url, token, streams }) => {
        const client = tailrace.connect(url, { token });
        for (const name of streams) await client.stream(name, { codec: tailrace.text }).append(name);
      },
      { url: node.url, token, streams },
    );
    let values: string[] = [];
    await until(
      async () => {
        values = await read();
        return values.length >= streams.length;
      },
      () => values.join("\n"),
    );
    assert.deepEqual(values.sort(), [...streams].sort());
    await page.close();
  });
});
