/** Lists of streams: their orders and pages, and their cost for one of many users. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { createConnectTransport } from "@connectrpc/connect-node";
import { connect, type ListOptions, type PageClient, type StreamList } from "../../src/client/page.ts";
import { SortedNames } from "../../src/stream/sorted-names.ts";
import { StreamOrder } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { ask, Credentials, issuer, type SecuredNode, startSecuredNode } from "../protocols/support/secured-node.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { needsRelease, thirdReleasedCommit, unpackReleased } from "../support/released.ts";
import { runtimeCommand } from "../support/runtime.ts";
import { withCluster } from "../support/with-cluster.ts";

const options = { timeout: 120_000 };
const [folder, sources, data] = [temporaryFolder(), temporaryFolder(), temporaryFolder()];
const namesOf = ({ streams }: StreamList) => streams.map(({ name }) => name);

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
    const many = new SortedNames(Array.from({ length: 200_000 }, (_, id) => ({ name: nameOf(id), id })));
    let [turns, isInTurn] = [0, false];
    streams.names = (request) => {
      if (!isInTurn) {
        turns++;
        isInTurn = true;
        setImmediate(() => (isInTurn = false));
      }
      return many.page(request);
    };
    const { nextPageToken } = await ada.list("", { order: "newest" });
    assert.equal(nextPageToken, `199900~${nameOf(199_900)}`);
    assert.ok(turns > 1);
  });
});

test("each node lists a new stream at once, takes the others' tokens, and says if it has no leader", options, () =>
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
    const before = await at(0).list("chats/", { order: "newest" });
    for (const node of [1, 2]) await cluster.node(node).end("SIGKILL");
    const alone = await at(0).list("chats/", { order: "newest" });
    const creations = ({ streams }: StreamList) => streams.map(({ name, created }) => [name, created]);
    assert.deepEqual([before.stale, alone.stale, creations(alone)], [false, true, creations(before)]);
    assert.ok(alone.streams.some(({ unavailable }) => unavailable));
  }),
);

test("an older node lists by name, and never in the wrong order", {
  ...options,
  ...needsRelease(thirdReleasedCommit),
}, async (t) => {
  unpackReleased(sources, thirdReleasedCommit);
  const old = await startNode({ data, program: runtimeCommand("./src/cli/main", `file://${sources}/`) });
  t.after(() => old.end("SIGKILL"));
  await using client = connect(old.url);
  for (const name of "ab") await client.stream(name).create();
  assert.deepEqual(await pagesOf(client, "", { limit: 1 }), [["a"], ["b"]]);
  await assert.rejects(client.list("", { order: "newest" }), /the node is too old/);
  assert.match((await runCli(old.url, ["streams", "ls", "--order", "newest"])).stderr, /the node is too old/);
  assert.equal((await fetch(`${old.url}/v1/streams?order=newest`)).status, 400);
});
