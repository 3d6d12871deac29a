/** A backend and pages that may not list the nodes still use all of them without detours. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import type { Transport } from "@connectrpc/connect";
import { once } from "../../../src/client/common/client.ts";
import { connect, signToken, text } from "../../../src/client/index.ts";
import { createFetchTransport } from "../../../src/client/transport/fetch-transport.ts";
import { Tokens } from "../../../src/client/transport/tokens.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { type GuideCluster, startGuideCluster } from "../../support/guide-cluster.ts";
import { until } from "../../support/until.ts";

/** The address of each stream's leader, by its name. */
type Leaders = ReadonlyMap<string, string>;

const timeout = 180_000;
const roundsMax = 5;
/** With one copy, a stream has no elections, and only that node serves it without a detour. */
const settings = { codec: text, replicationFactor: 1, writerTimeoutMs: 600_000 };
let guide: GuideCluster;
after(() => guide[Symbol.asyncDispose]());
const folder = temporaryFolder();
before(
  async () => {
    guide = await startGuideCluster({ nodes: 4, folder, limitsUsers: true, args: ["--voters-wanted", "4"] });
  },
  { timeout },
);

/** A client that has learned that all its addresses are near. `last` has the address of each "METHOD STREAM". */
async function recorded(urls: readonly string[], token: string) {
  const last = new Map<string, string>();
  let near: object | undefined;
  const transport = (baseUrl: string): Transport => {
    const node = createFetchTransport({ baseUrl, tokens: new Tokens(token) });
    return {
      async unary(...call) {
        // A node that stalls would fail its probe, and the client would avoid it for a minute.
        if (Reflect.get(call[4], "probedUrl")) {
          const [method, header] = [call[0], new Headers()];
          return {
            stream: false,
            service: method.parent,
            method,
            header,
            trailer: header,
            message: create(method.output),
          };
        }
        last.set(`${call[0].name} ${Reflect.get(call[4], "stream") ?? Reflect.get(call[4], "name")}`, baseUrl);
        const response = await node.unary(...call);
        const { nearUrls } = response.message as { nearUrls?: string[] };
        // The first full list is kept: on a busy machine, a node may be suspected for a moment.
        if (nearUrls?.length === urls.length) near = { nearUrls };
        if (nearUrls) Object.assign(response.message, near);
        return response;
      },
      async stream(...call) {
        for await (const request of call[4]) {
          const { streams } = request as { streams?: { stream: string }[] };
          for (const { stream } of streams ?? []) last.set(`Tail ${stream}`, baseUrl);
          call[4] = once(request);
        }
        return await node.stream(...call);
      },
    };
  };
  const client = connect(urls, { transport });
  const ask = () => client.services.access.getCaller({});
  await until(async () => (await ask()) && near !== undefined);
  await ask();
  return { client, last, [Symbol.asyncDispose]: () => client.close() };
}

/** The node that takes an append without forwarding it. */
async function leaderOf(name: string): Promise<string> {
  const headers = { authorization: `Bearer ${guide.backendToken}` };
  for (const url of guide.cluster.urls) {
    const response = await fetch(`${url}/v1/streams/${name}/records?routing=refuse`, {
      method: "POST",
      body: "x",
      headers,
      redirect: "manual",
    });
    await response.text();
    if (response.ok) return url;
  }
  assert.fail(`${name} has no leader`);
}

test("one backend spreads its streams, and its calls and a page's tails reach their nodes", { timeout }, async () => {
  const { urls } = guide.cluster;
  const key = fs.readFileSync(path.join(folder, "keys/service.key"), "utf8");
  const scope = [{ allow: ["create", "configure", "append", "view"] as const, patterns: ["answers/*"] }];
  const token = await signToken({ key, subject: "app", scope, lifetimeMs: timeout });
  await using backend = await recorded(urls, token);
  await using other = connect(guide.cluster.node(0).url, { token: guide.backendToken });
  let created = 0;
  const calledAt = (last: Map<string, string>, method: string, leaders: Leaders) =>
    new Map([...leaders.keys()].map((name) => [name, last.get(`${method} ${name}`)]));
  const moves = () => guide.total("tailrace_replicas_left_total");

  /** Writes to new streams until each node leads one. */
  async function write() {
    const leaders = new Map<string, string>();
    const movesBefore = await moves();
    for (let at = 0; at < 4 || new Set(leaders.values()).size < 4; at++) {
      assert.ok(at < 80, "some node leads no stream");
      const name = `answers/${created++}`;
      // The first streams are not where their names suggest.
      await (at < 4 ? other : backend.client).stream(name, settings).create();
      leaders.set(name, await leaderOf(name));
      await backend.client.stream(name, settings).append("token");
      await backend.client.services.streams.keepAlive({ name });
    }
    assert.deepEqual(calledAt(backend.last, "Append", leaders), leaders);
    assert.deepEqual(calledAt(backend.last, "KeepAlive", leaders), leaders);
    assert.ok(new Set([...calledAt(backend.last, "CreateStream", leaders).values()].filter(Boolean)).size > 1);
    return { leaders, movesBefore };
  }

  /** Reads and closes the streams, and returns where the calls went. It stops waiting for them once a replica has moved. */
  async function readAndClose(leaders: Leaders, movesBefore: number) {
    const unlessMoved = (holds: () => boolean | Promise<boolean>) =>
      until(async () => (await holds()) || (await moves()) > movesBefore);
    const names = [...leaders.keys()];
    Object.defineProperty(globalThis.navigator, "onLine", { value: true, configurable: true });
    using _ = { [Symbol.dispose]: () => void Reflect.deleteProperty(globalThis.navigator, "onLine") };
    await using page = await recorded(urls.toReversed(), token);
    for (const name of names) {
      await unlessMoved(async () => {
        await page.client.services.log.read({ stream: name });
        return page.last.get(`Read ${name}`) === leaders.get(name);
      });
    }
    const reads = calledAt(page.last, "Read", leaders);
    const reading = names.map(async (name) => {
      const values: string[] = [];
      for await (const { value } of page.client.stream(name, settings).read({ follow: true })) values.push(value);
      assert.deepEqual(values, ["x", "token"]);
    });
    await unlessMoved(() => isDeepStrictEqual(calledAt(page.last, "Tail", leaders), leaders));
    const tails = calledAt(page.last, "Tail", leaders);
    for (const name of names) await backend.client.services.streams.closeStream({ name });
    const closes = calledAt(backend.last, "CloseStream", leaders);
    await unlessMoved(() => isDeepStrictEqual(closes, leaders));
    await Promise.all(reading);
    return { reads, tails, closes };
  }

  // A new leader of the cluster spreads the existing streams. A round that such a move has spoiled is repeated.
  for (let round = 1; ; round++) {
    const { leaders, movesBefore } = await eventually(write);
    const called = await readAndClose(leaders, movesBefore);
    const expected = { reads: leaders, tails: leaders, closes: leaders };
    if (round < roundsMax && !isDeepStrictEqual(called, expected) && (await moves()) > movesBefore) continue;
    assert.deepEqual(called, expected);
    return;
  }
});

test("a reader is referred only to nodes that it knows", { timeout }, async () => {
  const { urls } = guide.cluster;
  const stream = "users/alice/notes";
  await guide.backend.stream(stream, { codec: text }).append("note");
  const token = await guide.tokenOf("alice");
  await eventually(async () => {
    const referred: string[] = [];
    for (const url of urls) {
      await using page = connect(url, { token, picker: "configured", async *resolver() {} });
      assert.equal((await page.services.log.read({ stream, knownUrls: [url] })).betterNodes, undefined);
      referred.push(...((await page.services.log.read({ stream, knownUrls: [...urls] })).betterNodes?.urls ?? []));
    }
    assert.equal(referred.length, 3);
  });
});
