/** Token functions that return a token for just the stream or prefix that they are told, on `tailrace dev --auth`. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { createGrpcWebTransport } from "@connectrpc/connect-web";
import { grpc } from "../../src/client/grpc.ts";
import { http2 } from "../../src/client/http2.ts";
import * as library from "../../src/client/index.ts";
import { ifChromium, startPages } from "../browser/support/pages.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { until } from "../support/until.ts";

const { connect, signToken, text } = library;
const timeout = 120_000;
const data = temporaryFolder();
const file = (name: string) => fs.readFileSync(path.join(data, name), "utf8");
let dev: DevCluster;
const start = async () => {
  const serveFlags = ["--jwt-audiences=other", "--cors-origins", "*"];
  dev = await startDev({ nodes: 1, data, auth: true, serveFlags });
};
before(start, { timeout });
after(() => dev.end("SIGINT"));

const asApp = () => connect(dev.urls, { token: () => signToken({ key: file("keys/service.key"), subject: "app" }) });

function narrowTokens(subject: string, lifetimeMs?: number) {
  const asked: string[] = [];
  const token = ({ stream, prefix }: library.TokenRequest = {}) => {
    if ((stream ?? prefix) === undefined) return signToken({ key: file("keys/backend.key"), subject, scope: [] });
    const pattern = stream ?? `${prefix}*`;
    asked.push(pattern);
    if (pattern.endsWith("refused")) throw new Error("not yours");
    const scope = [{ allow: ["view", "append", "create"], patterns: [pattern] }] as const;
    return signToken({ key: file("keys/backend.key"), subject, scope, lifetimeMs });
  };
  return { asked, token };
}

const ways: Record<string, library.ConnectOptions> = {
  fetch: {},
  http2: { http: http2() },
  grpc: { http: grpc() },
  custom: { transport: (baseUrl) => createGrpcWebTransport({ baseUrl }) },
};
for (const [user, options] of Object.entries(ways)) {
  test(`${user}: each stream and prefix costs one token, whatever the call`, { timeout }, async () => {
    const { asked, token } = narrowTokens(user);
    await using tailrace = connect(dev.urls, { ...options, token });
    await using app = asApp();
    const prefix = `users/${user}/`;
    const own = (name: string) => tailrace.stream(prefix + name, { codec: text });
    for (const name of "cd") await app.stream(prefix + name, { codec: text }).append(name);
    for (const name of "abab") await own(name).append(name);
    for await (const { value } of own("c").read()) assert.equal(value, "c");
    const streams = [{ stream: `${prefix}d`, start: { at: library.atOffset(0) } }];
    for await (const _ of tailrace.services.log.tail({ streams })) break;
    // Enough to open a pipeline.
    await Promise.all(Array.from({ length: 6 }, () => own("e").append("x".repeat(400_000))));
    assert.equal((await own("e").append("last")).nextOffset, 7);
    assert.equal((await tailrace.list(prefix)).streams.length, 5);
    const followed = new Set<string>();
    for await (const { stream } of tailrace.follow(prefix, { from: "earliest" }))
      if (followed.add(stream).size === 5) break;
    assert.deepEqual(
      asked,
      [..."abcde*"].map((name) => prefix + name),
    );
  });
}

test("a denial stands after one more token, and leaves other streams alone", { timeout }, async () => {
  const { asked, token } = narrowTokens("ana");
  await using tailrace = connect(dev.urls, { token });
  const append = (name: string) => tailrace.stream(`users/${name}`, { codec: text }).append("x");
  await Promise.all([assert.rejects(append("ana/refused"), /not yours/), append("ana/a")]);
  asked.length = 0;
  await assert.rejects(append("bob/a"), { reason: "DENIED" });
  await assert.rejects(append("ana/refused"), /the token function failed: not yours/);
  assert.equal(tailrace.connection.state, "online");
  await assert.rejects(tailrace.stream("users/bob/b").read({ follow: true }).next(), { reason: "DENIED" });
  await append("ana/a");
  assert.deepEqual(asked, ["users/bob/a", "users/ana/refused", "users/bob/b"]);
});

test("a page follows more answers than it has connections, through renewals", { timeout, ...ifChromium }, async () => {
  await using app = asApp();
  const names = Array.from({ length: 10 }, (_, at) => `users/page/${at}`);
  const write = (word: string, close = false) =>
    Promise.all(names.map((name) => app.stream(name, { codec: text }).append(word, { close })));
  await write("a");
  const { asked, token } = narrowTokens("page", 2_000);
  const pages = await startPages();
  try {
    const page = await pages.open();
    const failed: string[] = [];
    page.on("response", (response) => response.ok() || failed.push(path.basename(response.url())));
    await page.exposeFunction("token", token);
    const reading = page.evaluate(
      ({ urls, names }) => {
        const { connect, text }: typeof library = Reflect.get(globalThis, "tailrace");
        const tailrace = connect(urls, { token: Reflect.get(globalThis, "token") });
        const follow = async (name: string) => {
          let words = "";
          for await (const { value } of tailrace.stream(name, { codec: text }).read({ follow: true })) words += value;
          return words;
        };
        return Promise.all(names.map(follow));
      },
      { urls: dev.urls, names },
    );
    await write("b");
    await until(() => names.every((name) => asked.filter((each) => each === name).length >= 3));
    await write("c", true);
    assert.deepEqual(
      await reading,
      names.map(() => "abc"),
    );
    assert.deepEqual(new Set(asked), new Set(names));
    // Discovery causes no error, and only the first read of each answer does.
    assert.deepEqual(
      failed,
      names.map(() => "Read"),
    );
  } finally {
    await pages.close();
  }
});

test("chats share one tail, and a removed member loses only that chat", { timeout, ...ifChromium }, async () => {
  await using app = asApp();
  const names = Array.from({ length: 8 }, (_, at) => `users/chats/${at}`);
  for (const name of names) await app.stream(name, { codec: text }).append("a");
  const pages = await startPages();
  try {
    const page = await pages.open();
    let tailed = 0;
    page.on("request", (request) => {
      if (request.url().endsWith("/Tail")) tailed = names.filter((name) => request.postData()?.includes(name)).length;
    });
    let removed: string | undefined;
    let failures = 0;
    await page.exposeFunction("token", ({ stream = "", streams = [] }: library.TokenRequest = {}) => {
      if (stream === removed && failures++ < 2) throw new Error("not a member");
      const scope = streams
        .filter((name) => name !== removed)
        .map((name) => ({ allow: ["view"] as const, streams: [name] }));
      return signToken({ key: file("keys/backend.key"), subject: "chats", scope, lifetimeMs: 3_000 });
    });
    const ends: string[] = [];
    await page.exposeFunction("ended", (how: string) => ends.push(how));
    await page.evaluate(
      ({ urls, names }) => {
        const { connect }: typeof library = Reflect.get(globalThis, "tailrace");
        const tailrace = connect(urls, { token: Reflect.get(globalThis, "token") });
        const follow = async (name: string) => {
          for await (const _ of tailrace.stream(name).read({ follow: true }));
          return "closed";
        };
        // A node keeps a tail for a while after its token has expired. A passing reader makes the client replace it.
        const visit = () =>
          tailrace
            .stream(names[1] ?? "")
            .read({ from: "latest", follow: true, signal: AbortSignal.timeout(500) })
            .next();
        setInterval(visit, 1_000);
        for (const name of names)
          void follow(name)
            .catch(({ reason }) => reason)
            .then(Reflect.get(globalThis, "ended"));
      },
      { urls: dev.urls, names },
    );
    await until(() => tailed === names.length);
    removed = names[0];
    await until(() => ends.length > 0);
    for (const name of names) await app.stream(name).close();
    await until(() => ends.length === names.length);
    assert.deepEqual(
      ends,
      names.map((name) => (name === removed ? "DENIED" : "closed")),
    );
  } finally {
    await pages.close();
  }
});

test("a reader renews its token while its tail is still open", { timeout }, async (t) => {
  await using app = asApp();
  const { asked, token } = narrowTokens("early");
  await using tailrace = connect(dev.urls, { token });
  const name = "users/early/a";
  const reader = tailrace.stream(name).read({ follow: true });
  const pass = async () => {
    await app.stream(name, { codec: text }).append("x");
    await reader.next();
  };
  await pass();
  await pass();
  await tailrace.stream("users/early/b", { codec: text }).append("x");
  await app.stream(name, { codec: text }).append("x");
  const { now } = Date;
  t.mock.method(Date, "now", () => now() + 871_000);
  await reader.next();
  assert.equal(asked.filter((each) => each === name).length, 2);
});

test("a token function with a parameter of its own gets no argument", { timeout }, async () => {
  const token = (subject = "own") => signToken({ key: file("keys/backend.key"), subject });
  await using tailrace = connect(dev.urls, { token });
  await tailrace.stream("users/own/a", { codec: text }).append("a");
  assert.equal((await tailrace.list("users/own/")).streams.length, 1);
});

test("a list shows a newly joined chat at once, and a follower when its token expires", { timeout }, async () => {
  await using app = asApp();
  const [prefix, a, b] = ["users/joins/", "users/joins/a", "users/joins/b"];
  for (const name of [a, b]) await app.stream(name, { codec: text }).append("x");
  const patterns = [a];
  const token = (lifetimeMs: number) => () =>
    signToken({ key: file("keys/backend.key"), subject: "joins", scope: [{ allow: ["view"], patterns }], lifetimeMs });
  await using lister = connect(dev.urls, { token: token(900_000) });
  await using follower = connect(dev.urls, { token: token(2_000) });
  assert.equal((await lister.list(prefix)).streams.length, 1);
  for await (const { stream } of follower.follow(prefix, { from: "earliest" })) {
    if (stream === b) break;
    patterns.push(b);
    assert.equal((await lister.list(prefix)).streams.length, 2);
  }
});

const contributing = (...patterns: string[]) =>
  signToken({ key: file("keys/backend.key"), subject: "member", scope: [{ allow: ["contribute"], patterns }] });

test("the command line appends with only `contribute`", { timeout }, async () => {
  await using app = asApp();
  const [name, tokenFile] = ["users/member/cli", path.join(data, "member.token")];
  const stream = app.stream(name, { codec: text });
  await stream.append("first");
  fs.writeFileSync(tokenFile, await contributing(name));
  for (const flags of [[], ["--producer", "p"]]) {
    await runCli(dev.urls.join(), ["append", name, "--token-file", tokenFile, ...flags], Buffer.from("a\n"));
  }
  assert.equal((await stream.append("last")).nextOffset, 4);
});

test("a contributor's outbox outlasts a token function that fails after a denial", {
  timeout,
  ...ifChromium,
}, async () => {
  await using app = asApp();
  const name = "users/member/outbox";
  await app.stream(name, { codec: text }).append("first");
  const pages = await startPages();
  try {
    const page = await pages.open();
    let asked = 0;
    await page.exposeFunction("token", ({ stream }: library.TokenRequest = {}) => {
      if (stream !== undefined && asked++ === 0) throw new Error("offline");
      return contributing(stream ?? "other");
    });
    await page.evaluate(
      async ({ urls, name }) => {
        const { connect, offlineOutbox, text }: typeof library = Reflect.get(globalThis, "tailrace");
        const stream = connect(urls, { token: Reflect.get(globalThis, "token") }).stream(name, { codec: text });
        await offlineOutbox(stream, { scope: "member", onError() {} }).append("kept");
      },
      { urls: dev.urls, name },
    );
    await until(async () => (await app.stream(name).describe())?.nextOffset === 2);
  } finally {
    await pages.close();
  }
});

test("no user is a service, and a restart keeps the keys and the developer's policy", { timeout }, async () => {
  const key = file("keys/backend.key");
  const getPolicy = async (token?: string) => (await connect(dev.urls, { token }).services.access.getPolicy({})).policy;
  await assert.rejects(getPolicy(), { reason: "UNAUTHENTICATED" });
  await assert.rejects(getPolicy(await signToken({ key, subject: "admin", audience: "other" })), { reason: "DENIED" });
  await assert.rejects(getPolicy(await signToken({ key, subject: "admin", issuer: "service" })), {
    reason: "UNAUTHENTICATED",
  });
  const token = file("admin.token").trim();
  const { json, version } = (await getPolicy(token)) ?? assert.fail();
  const change = { policy: json.replace("users/", "people/"), expectedVersion: version };
  const { policy } = await connect(dev.urls, { token }).services.access.setPolicy(change);
  await dev.end("SIGINT");
  await start();
  assert.deepEqual([await getPolicy(token), file("keys/backend.key")], [policy, key]);
});
