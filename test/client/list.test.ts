/** Lists of streams: their orders and pages, and their cost for one of many users. */

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { createConnectTransport } from "@connectrpc/connect-node";
import { connect, type ListOptions, type PageClient, type StreamList } from "../../src/client/page.ts";
import { RecordsSchema } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { StreamOrder } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { ask, Credentials, issuer, type SecuredNode, startSecuredNode } from "../protocols/support/secured-node.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { eventually } from "../support/eventually.ts";
import { namePagesOf } from "../support/name-pages.ts";
import { startNode } from "../support/node-process.ts";
import { needsRelease, thirdReleasedCommit } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { withCluster } from "../support/with-cluster.ts";

const options = { timeout: 120_000 };
const [folder, data] = [temporaryFolder(), temporaryFolder()];
const namesOf = ({ streams }: StreamList) => streams.map(({ name }) => name);
const previewsOf = ({ streams }: StreamList) =>
  streams.map(({ preview }) => preview && Buffer.from(preview).toString());
const batchOf = (...values: string[]) =>
  toBinary(
    RecordsSchema,
    create(RecordsSchema, { records: values.map((value) => ({ key: Buffer.from("key"), value: Buffer.from(value) })) }),
  );

async function pagesOf(client: PageClient, prefix: string, given: ListOptions): Promise<string[][]> {
  const page = await client.list(prefix, given);
  const pageToken = page.nextPageToken;
  return [namesOf(page), ...(pageToken === undefined ? [] : await pagesOf(client, prefix, { ...given, pageToken }))];
}

describe("a node with many users", () => {
  let known: Credentials;
  let node: SecuredNode;
  let ada: PageClient;
  const [a, b, c] = ["users/ada/a", "users/ada/b", "users/ada/c"] as const;
  before(async () => {
    known = await Credentials.create(folder);
    const rules = [{ subject: `jwt:${issuer}:*`, allow: ["view"], streams: ["users/{sub}/*", "news"] }] as const;
    node = await startSecuredNode(known, { roles: new Map(), rules });
    for (const name of ["users/adam/a", b, "news", "news2", c, "users/bob/a", a]) await node.streams.create(name, {});
    ada = await clientOf("ada");
  });
  after(() => node.close());

  async function clientOf(user: string): Promise<PageClient> {
    const { tls, headers } = await known.token(user);
    const transport = createConnectTransport({
      baseUrl: node.url,
      httpVersion: "1.1",
      nodeOptions: tls,
      interceptors: [
        (next) => (request) => {
          request.header.set("authorization", headers["authorization"] ?? "");
          return next(request);
        },
      ],
    });
    return connect(node.url, { transport });
  }

  test("lists a user's streams in pages, by name or newest first", async () => {
    assert.deepEqual(await pagesOf(ada, "", { limit: 1 }), [["news"], [a], [b], [c]]);
    assert.deepEqual(await pagesOf(ada, "", { order: "newest", limit: 2 }), [
      [a, c],
      ["news", b],
    ]);
    assert.deepEqual(await pagesOf(ada, "users/*", { order: "newest", limit: 1 }), [[a], [c], [b]]);
    assert.deepEqual(await pagesOf(ada, "users/bob/", { order: "newest" }), [[]]);
    const streams = [{ name: a, ...(await ada.stream(a).describe()), unavailable: false }];
    assert.deepEqual(await ada.list(a), { streams, nextPageToken: undefined, stale: false });
  });

  test("keeps pages right while streams come and go", async () => {
    const eve = await clientOf("eve");
    for (const name of "abcde") await node.streams.create(`users/eve/${name}`, {});
    const { nextPageToken: pageToken } = await eve.list("users/", { order: "newest", limit: 2 });
    for (const name of "db") await node.streams.delete(`users/eve/${name}`);
    for (const name of "df") await node.streams.create(`users/eve/${name}`, {});
    assert.deepEqual(await pagesOf(eve, "users/", { order: "newest", pageToken }), [["users/eve/c", "users/eve/a"]]);
  });

  test("catches up with the catalogue before it lists", async (t) => {
    const { streams } = node;
    const { caughtUp } = streams;
    t.after(() => Object.assign(streams, { caughtUp }));
    streams.caughtUp = async () => {
      await streams.create("users/kim/a", {});
    };
    assert.deepEqual(await pagesOf(await clientOf("kim"), "users/", {}), [["users/kim/a"]]);
  });

  test("rejects the tokens of other lists, and invalid options", async () => {
    for (const [order, other] of [
      ["name", "newest"],
      ["newest", "name"],
    ] as const) {
      const ofOrder = (await ada.list("users/", { order: other, limit: 1 })).nextPageToken;
      const ofPrefix = (await ada.list("", { order, limit: order === "name" ? 1 : 3 })).nextPageToken;
      for (const pageToken of [ofOrder, ofPrefix, "users/?"]) {
        await assert.rejects(ada.list("users/", { order, pageToken }), /page_token.*this prefix and order/);
      }
    }
    await assert.rejects(ada.list("", { limit: 0 }), RangeError);
    await assert.rejects(ada.list("", { order: "oldest" as "name" }), RangeError);
    await assert.rejects(ada.services.streams.listStreams({ order: StreamOrder.NEWEST, fold: true }), /fold/);
    await assert.rejects(ada.services.streams.listStreams({ order: Number(7) as StreamOrder }), /order/);
  });

  test("takes the order over REST, and keeps it in the link to the next page", async () => {
    const get = async (query = "") =>
      ask(node.url, { method: "GET", path: `/v1/streams${query}` }, await known.token("ada"));
    const { headers } = await get("?order=newest&page_size=2");
    const { body } = await get(/<(.*)>/.exec(String(headers["link"]))?.[1]);
    assert.deepEqual(namesOf(JSON.parse(body)), ["news", b]);
    assert.match((await get("?order=oldest")).body, /Use name or newest/);
  });

  async function streamWith(name: string, ...values: string[]) {
    const { stream } = await node.streams.create(name, { idleTtlS: 3_600 });
    if (values.length > 0) await stream.append(batchOf(...values));
    return stream;
  }

  test("previews the last record of each of a user's streams, unless it is trimmed", async () => {
    await streamWith("users/pat/a", "first", "the last one");
    await (await streamWith("users/pat/b", "short")).fence(Buffer.from("no record"));
    await streamWith("users/pat/c", "first", "");
    await streamWith("users/pat/d");
    await (await streamWith("users/pat/e", "trimmed")).trim(1);
    await streamWith("users/patty/a", "secret");
    const pat = await clientOf("pat");
    assert.deepEqual(previewsOf(await pat.list("users/", { previewBytes: 8 })), [
      "the last",
      "short",
      "",
      undefined,
      undefined,
    ]);
    assert.deepEqual(previewsOf(await pat.list("users/pat/a")), [undefined]);
    const get = { method: "GET", path: "/v1/streams?prefix=users/&preview_bytes=3" } as const;
    assert.equal(JSON.parse((await ask(node.url, get, await known.token("pat"))).body).streams[0].preview, btoa("the"));
    await assert.rejects(
      pat.services.streams.getStream({ name: "users/patty/a", previewBytes: 8 }),
      /permission_denied/,
    );
    await assert.rejects(pat.list("", { previewBytes: 1_025 }), RangeError);
    await assert.rejects(pat.services.streams.listStreams({ previewBytes: 1_025 }), /preview_bytes.*more than 1024/);
  });

  test("doesn't count a preview as a use of the stream", async () => {
    const stream = await streamWith("users/ren/a", "1");
    let uses = 0;
    const use = () => {
      uses++;
      return () => {};
    };
    Object.assign(stream, { use, hold: use });
    const ren = await clientOf("ren");
    assert.deepEqual([previewsOf(await ren.list("users/", { previewBytes: 8 })), uses], [["1"], 0]);
    await ren.services.log.read({ stream: stream.name });
    assert.ok(uses > 0);
  });

  test("omits the preview of a record that is trimmed while it lists", async () => {
    const stream = await streamWith("users/tim/a", "trimmed");
    const read = stream.read.bind(stream);
    stream.read = (request) => stream.trim(1).then(() => read(request));
    assert.deepEqual(previewsOf(await (await clientOf("tim")).list("users/", { previewBytes: 8 })), [undefined]);
  });

  test("reads few batches at once for previews, and a limited amount for a page", options, async () => {
    const large = await streamWith("large", ...Array(4).fill("x".repeat(1_000_000)));
    let [reads, readsMax] = [0, 0];
    for (const stream of await Promise.all(Array.from({ length: 24 }, (_, at) => streamWith(`users/max/${at}`, "x")))) {
      stream.read = (request) => {
        readsMax = Math.max(readsMax, ++reads);
        return large.read(request).finally(() => reads--);
      };
    }
    const max = await clientOf("max");
    for (const page of await Promise.all([1, 2].map(() => max.list("users/", { previewBytes: 1 })))) {
      assert.equal(page.streams.length, 24);
      assert.deepEqual(new Set(previewsOf(page)), new Set(["x", undefined]));
    }
    assert.equal(readsMax, 4);
  });

  test("visits no stream of another user for a list or a watch", async (t) => {
    const { streams } = node;
    const [names, onChange] = [streams.names.bind(streams), streams.onChange.bind(streams)];
    t.after(() => Object.assign(streams, { names, onChange }));
    const visited = new Set<string>();
    streams.names = (request) => {
      const page = names(request);
      for (const { name } of page.streams) visited.add(name);
      return page;
    };
    streams.onChange = (listener, patterns) =>
      onChange((events) => {
        for (const { stream } of events) visited.add(stream.creation.name);
        listener(events);
      }, patterns);
    const bob = await clientOf("bob");
    for (const prefix of ["", "users/"])
      for (const order of ["name", "newest"] as const) await bob.list(prefix, { order });
    for await (const { changes } of bob.services.streams.watch({})) {
      if (changes.some(({ name }) => name === "users/bob/b")) break;
      for (const name of ["users/adam/b", "users/bob/b"]) await streams.create(name, {});
    }
    assert.deepEqual([...visited], ["news", "users/bob/a", "users/bob/b"]);
  });

  test("lets other work run while it finds the newest of 200,000 streams", options, async (t) => {
    const { streams } = node;
    const { names } = streams;
    t.after(() => Object.assign(streams, { names }));
    const nameOf = (id: number) => `users/ada/${(id * 7919) % 200_000}`;
    const many = namePagesOf(Array.from({ length: 200_000 }, (_, id) => ({ name: nameOf(id), id })));
    let [iterations, isInIteration] = [0, false];
    streams.names = (request) => {
      if (!isInIteration) {
        iterations++;
        isInIteration = true;
        setImmediate(() => (isInIteration = false));
      }
      return many(request);
    };
    const { nextPageToken } = await ada.list("", { order: "newest" });
    assert.equal(nextPageToken, `199900~${nameOf(199_900)}`);
    assert.ok(iterations > 1);
  });
});

test(
  "each node lists a new stream at once, takes the others' tokens, previews their streams, and says if it has no leader",
  options,
  () =>
    withCluster({ nodes: ["n0", "n1", "n2"] }, async (cluster) => {
      const at = (node: number) => {
        const { url } = cluster.node(node % 3);
        return connect(url, { transport: createConnectTransport({ baseUrl: url, httpVersion: "1.1" }) });
      };
      const newest = { order: "newest", limit: 1 } as const;
      await at(0).stream("chats/0").create();
      for (let chat = 1; chat <= 6; chat++) {
        await at(chat).stream(`chats/${chat}`, { replicationFactor: 1 }).create();
        const page = await at(chat + 1).list("chats/", newest);
        const next = await at(chat + 2).list("chats/", { ...newest, pageToken: page.nextPageToken });
        assert.deepEqual([page, next].flatMap(namesOf), [`chats/${chat}`, `chats/${chat - 1}`]);
      }
      await at(0).stream("chats/1").append(Buffer.from("12345"));
      for (const node of [0, 1, 2])
        await eventually(async () => {
          assert.deepEqual(previewsOf(await at(node).list("chats/1", { previewBytes: 3 })), ["123"]);
        });
      const before = await eventually(async () => {
        const page = await at(0).list("chats/", { order: "newest" });
        assert.equal(page.stale, false);
        return page;
      });
      for (const node of [1, 2]) await cluster.node(node).end("SIGKILL");
      const alone = await at(0).list("chats/", { order: "newest" });
      const creations = ({ streams }: StreamList) => streams.map(({ name, created }) => [name, created]);
      assert.deepEqual([alone.stale, creations(alone)], [true, creations(before)]);
      assert.ok(alone.streams.some(({ unavailable }) => unavailable));
    }),
);

test("an older node lists by name, without previews, and never in the wrong order", {
  ...options,
  ...needsRelease(thirdReleasedCommit),
}, async (t) => {
  const old = await startNode({ data, program: releasedProgram(thirdReleasedCommit) });
  t.after(() => old.end("SIGKILL"));
  await using client = connect(old.url);
  for (const name of "ab") await client.stream(name).create();
  assert.deepEqual(await pagesOf(client, "", { limit: 1 }), [["a"], ["b"]]);
  await client.stream("a").append(Buffer.from("1"));
  assert.deepEqual(previewsOf(await client.list("a", { previewBytes: 8 })), [undefined]);
  await assert.rejects(client.list("", { order: "newest" }), /the node is too old/);
  assert.match((await runCli(old.url, ["streams", "ls", "--order", "newest"])).stderr, /the node is too old/);
  assert.equal((await fetch(`${old.url}/v1/streams?order=newest`)).status, 400);
});
