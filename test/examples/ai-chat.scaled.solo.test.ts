/** examples/ai-chat on its three nodes: the page in three browsers, and the backend on other hosts. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { Chat } from "@ai-sdk/react";
import { createUIMessageStream, type UIMessage } from "ai";
import { ChatError, handleChat, postgresStore, TailraceChatTransport } from "../../src/client/ai/index.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { type Browser, chromium, type Engine, engines, firefox, webkit } from "../browser/support/engines.ts";
import { read, root } from "../support/doc-pages.ts";
import { isLong, variantsOf } from "../support/long.ts";
import type { ServerProcess } from "../support/node-process.ts";
import { needsPostgres, startPostgres } from "../support/postgres.ts";
import { needs, unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { nextJs } from "../tools/downloads.ts";
import { startExample } from "./support/applications.ts";
import { startInNext, startInWorkerd, startOnPostgres } from "./support/chat-hosts.ts";
import { ChatPage, isCount, type Shown } from "./support/chat-page.ts";

const timeout = 240_000;
const sources = fs.readdirSync(path.join(root, "examples/ai-chat")).map((name) => read(`examples/ai-chat/${name}`));

let example: ServerProcess;
let url: string;
let nodes: string[];
let folder: string;
let admin: Tailrace;
const fileOf = (name: string) => fs.readFileSync(path.join(folder, name), "utf8").trim();
const kill = (name: string) => process.kill(Number(fileOf(`${name}.pid`)), "SIGKILL");
const variables = () => ({
  NODES: nodes.join(),
  BACKEND_KEY: fileOf("keys/backend.key"),
  SERVICE_KEY: fileOf("keys/service.key"),
});
const streamsBelow = async (prefix: string) => (await admin.list(prefix)).streams.map(({ name }) => name);
const textOf = (chat: Chat<UIMessage>) => chat.lastMessage?.parts.find((part) => part.type === "text")?.text ?? "";

const browsers = new Map<Engine, Browser>();
async function openPage(engine: Engine, address = url): Promise<ChatPage> {
  const browser = browsers.get(engine) ?? (await engine.launch());
  browsers.set(engine, browser);
  return new ChatPage(await browser.open(address));
}

before(
  async () => {
    example = startExample("ai-chat");
    const printed = example.output.bind(example);
    await until(() => /Open \S+\n/.test(printed()), printed);
    [, folder = "", url = ""] = /token is in (\S+)admin\.token.*Open (\S+)/s.exec(printed()) ?? [];
    nodes = printed().match(/(?<=n\d at )\S+(?=: kill)/g) ?? [];
    admin = connect(nodes, { token: fileOf("admin.token") });
  },
  { timeout },
);
after(
  async () => {
    await Promise.all([...browsers.values()].map((browser) => browser.close()));
    await admin?.close();
    await example.end("SIGTERM");
  },
  { timeout },
);

test("about a dozen lines name tailrace or something imported from it, and three more add Postgres", () => {
  const code = sources.join("").replace(/\/\*\*.*?\*\//gs, "");
  const imported = [...code.matchAll(/import \{ (.*) \} from "tailrace/g)].flatMap(([, list = ""]) => list.split(", "));
  const names = imported.map((name) => name.replace("type ", ""));
  const lines = code.match(new RegExp(`^.*\\b(tailrace|${names.join("|")})\\b.*$`, "gm")) ?? [];
  assert.ok(lines.length > 0 && lines.length <= 14 + 3, lines.join("\n"));
});

test("the guide quotes the example", () => {
  const lines = (code: string) => code.split("\n").map((line) => line.trim());
  const quoted = lines(
    read("docs/guide/web-app.md")
      .match(/(?<=```tsx?\n).*?(?=```)/gs)
      ?.join("") ?? "no code",
  );
  const known = new Set(sources.flatMap(lines));
  assert.deepEqual(
    quoted.filter((line) => !known.has(line) && !line.startsWith("// ")),
    [],
  );
});

/** Firefox comes first, because other tests use the other two. */
const installed = variantsOf(engines.filter(({ needs }) => needs.skip === undefined));

describe(`in ${installed.map(({ name }) => name).join(", ")}`, unless(installed.length > 0, "no browser"), () => {
  /** A user who is named after the browser, and has two tabs. */
  interface User extends Record<"first" | "second", ChatPage> {
    readonly name: string;
  }
  let users: User[];
  let thinking: Promise<Chat<UIMessage>>;

  // The example's chats last a year. This one expires while the tests run.
  before(
    async () => {
      const messages = [{ id: "1", role: "user", parts: [{ type: "text", text: "Hello" }] }];
      const request = new Request(url, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ id: "old", messages }),
      });
      const answer = () => createUIMessageStream({ execute: ({ writer }) => writer.write({ type: "finish" }) });
      const response = await handleChat(request, { tailrace: admin, prefix: "users/carol/", idleTtlMs: 5_000, answer });
      assert.equal(response.status, 200, await response.text());
    },
    { timeout },
  );

  async function forAll(act: (user: User) => Promise<unknown>): Promise<void> {
    const failures: string[] = [];
    await Promise.all(users.map((user) => act(user).catch((error) => failures.push(`${user.name}: ${error.stack}`))));
    assert.ok(failures.length === 0, [...failures, example.output()].join("\n"));
  }

  async function newestAnswer({ name }: User): Promise<string> {
    const { streams } = await admin.list(`users/${name}/answers/`, { order: "newest", limit: 1 });
    return streams[0]?.name ?? assert.fail(`${name} has no answer`);
  }

  test("a user signs in, and has a list of chats", { timeout }, async () => {
    // The model's silence passes during the next tests.
    thinking = askAs("ivan", "Think");
    users = await Promise.all(
      installed.map(async (engine) => {
        const { name } = engine;
        const open = () => openPage(engine);
        await askAs(name);
        const first = await open();
        await first.signIn(name);
        return { name, first, second: await open() };
      }),
    );
    await forAll(async ({ name, first }) => {
      await first.ask(`Count for ${name}`);
      await first.until(({ chats }) => chats.join() === `Count for ${name},Recall`);
    });
  });

  test("an answer continues after a reload", { timeout }, () =>
    forAll(async ({ first }) => {
      await first.untilGrown();
      await first.tab.reload();
      await first.untilGrown();
    }),
  );

  test("a second tab follows it", { timeout }, () =>
    forAll(async ({ first, second }) => {
      await second.tab.goto((await first.url()).href);
      await second.untilGrown();
    }),
  );

  test("a stop from that tab aborts the model, and both tabs show each word once", { timeout }, () =>
    forAll(async ({ name, first, second }) => {
      const aborted = `The mock model was aborted: "Count for ${name}"`;
      assert.ok(!example.output().includes(aborted));
      await second.press("Stop");
      await example.untilPrinted(aborted);
      const shown = await first.untilEnded("Stopped");
      assert.deepEqual([shown.answers.map(isCount), shown.errors], [[true], []]);
      assert.deepEqual(await second.untilEnded("Stopped"), shown);
    }),
  );

  test("an answer fails with its model", { timeout }, () =>
    forAll(async ({ first }) => {
      await first.ask("Fail");
      const { answers, errors } = await first.untilEnded("Failed");
      assert.match(answers[1] ?? "", /^This will/);
      assert.equal(errors.length, 1);
    }),
  );

  test("a model that is silent for three timeouts completes its answer", { timeout }, async () => {
    const numberAt = (pattern: RegExp) => Number(pattern.exec(sources.join(""))?.[1]?.replace("_", ""));
    assert.ok(numberAt(/thinkingMs = (\w+)/) > 3 * numberAt(/writerTimeoutMs: (\w+)/));
    assert.equal(textOf(await thinking), "Let me think. A slow model is not dead.");
  });

  test("an answer is abandoned when the backend is killed", { timeout }, async () => {
    await forAll(({ first }) => first.ask("Count on").then(() => first.untilGrown()));
    kill("backend");
    await forAll(async ({ first }) => {
      const { answers } = await first.untilEnded("Abandoned by the backend");
      assert.ok(isCount(answers[2]), answers[2]);
    });
  });

  test("after a reload, each answer still says how it ended", { timeout }, async () => {
    await until(() => example.output().match(/^Open /gm)?.length === 2);
    await forAll(async ({ first, second }) => {
      await second.tab.reload();
      const shown = await second.untilEnded("Abandoned by the backend");
      assert.deepEqual(shown.states, ["Stopped", "Failed", "Abandoned by the backend"]);
      assert.deepEqual(shown.answers, (await first.until(() => true)).answers);
      await second.tab.close();
    });
  });

  test("another user gets the chat neither from the page nor from a node", { timeout }, () =>
    forAll(async ({ name, first }) => {
      const [chat = ""] = await streamsBelow(`users/${name}/chats/`);
      const directRead = `fetch("/api/session", { method: "POST" }).then(async (session) => {
        const headers = { authorization: "Bearer " + (await session.json()).token };
        const path = "/v1/streams/${encodeURIComponent(chat)}/records";
        return (await fetch("${nodes[0]}" + path, { headers })).status;
      })`;
      assert.equal(await first.tab.evaluate(directRead), 200);
      await first.press("Sign out");
      await first.signIn("bob@example.com");
      const { questions, answers, chats } = await first.until(({ errors }) => errors.length > 0);
      assert.deepEqual([questions, answers, chats], [[], [], []]);
      assert.equal(await first.tab.evaluate(directRead), 403);
      await first.press("Sign out");
      await first.signIn(name);
      await first.untilEnded("Abandoned by the backend");
    }),
  );

  test("an answer continues after its leader is killed", { timeout }, async () => {
    await forAll(async ({ first }) => {
      await first.ask("Count again");
      await first.untilGrown();
    });
    const spared = new Set(await Promise.all(users.map(newestAnswer)));
    await until(async () => {
      const isReady = (node: string) =>
        fetch(`${node}/readyz`).then(
          ({ ok }) => ok,
          () => false,
        );
      if ((await Promise.all(nodes.map(isReady))).includes(false)) return false;
      const { servers } = await admin.services.cluster.getServers({ namesMax: 100 });
      const leader = servers.find(({ leadsStreams }) => leadsStreams.some((name) => spared.has(name)));
      if (leader === undefined) return false;
      kill(`n${nodes.indexOf(leader.apiUrl) + 1}`);
      for (const name of leader.leadsStreams) spared.delete(name);
      await forAll(({ first }) => first.untilGrown());
      return spared.size === 0;
    });
    await forAll(async ({ first }) => {
      await first.press("Stop");
      const { answers } = await first.untilEnded("Stopped");
      assert.ok(isCount(answers[3]), answers[3]);
    });
  });

  test("a link to an expired chat says so", { timeout }, async () => {
    await until(async () => (await admin.list("users/carol/")).streams.length === 0);
    await forAll(async ({ first }) => {
      const saysExpired = ({ errors, buttons }: Shown) => /expired/.test(errors.join()) && buttons.includes("Send");
      await first.press("Sign out");
      await first.signIn("carol");
      await first.tab.goto(`${url}?link#old`);
      assert.deepEqual((await first.until(saysExpired)).questions, []);
      await first.tab.close();
    });
  });
});

/** Signs in, and opens one chat in two tabs. The laptop has asked "Count to 1". */
async function openDevices(engine: Engine, { user, address = url }: { user: string; address?: string }) {
  const laptop = await openPage(engine, address);
  if ((await laptop.until(({ buttons }) => buttons.length > 0)).buttons.includes("Sign out"))
    await laptop.press("Sign out");
  await laptop.signIn(user);
  await laptop.watchNetwork();
  // A chat that opens now makes all of its requests through the watched network.
  await laptop.newChat();
  await laptop.ask("Count to 1");
  await untilAnswered([laptop], ["1"]);
  const phone = await openPage(engine, (await laptop.url()).href);
  await untilAnswered([phone], ["1"]);
  return { laptop, phone, [Symbol.asyncDispose]: () => laptop.tab.close().then(() => phone.tab.close()) };
}

async function untilAnswered(pages: readonly ChatPage[], expected: readonly string[]): Promise<void> {
  for (const page of pages) {
    const { answers } = await page.until(
      ({ states, buttons }) => states[expected.length - 1] === "Done" && buttons.includes("Send"),
    );
    assert.deepEqual(answers, expected);
  }
}

for (const engine of variantsOf([webkit, chromium, firefox])) {
  test(`in ${engine.name}, an open tab keeps up, a stale one keeps its draft, and a repeated approval pays once`, {
    timeout,
    ...engine.needs,
  }, async () => {
    await using devices = await openDevices(engine, { user: `dave-${engine.name}` });
    const { laptop, phone } = devices;
    await phone.ask("Count to 2");
    await untilAnswered([laptop, phone], ["1", "1 2"]);

    await laptop.network("pauseCluster");
    await phone.ask("Count to 3");
    const answers = ["1", "1 2", "1 2 3"];
    await untilAnswered([phone], answers);
    await laptop.ask("Recall");
    assert.deepEqual(await laptop.untilResponded(2), [200, 409]);
    await laptop.network("resumeCluster");
    await untilAnswered([laptop], answers);
    await laptop.press("Send again");
    answers.push("You said: Count to 1, Count to 2, Count to 3");
    await untilAnswered([laptop, phone], answers);

    await phone.ask(`Pay ${engine.name} $20`);
    await laptop.untilEnded("Waiting for you");
    await laptop.network("pauseCluster");
    await laptop.network("loseResponse");
    await laptop.press("Approve");
    await laptop.until(({ errors }) => errors.includes("The response was lost"));
    await laptop.press("Send again");
    assert.deepEqual(await laptop.untilResponded(5), [200, 409, 200, 200, 200]);
    await laptop.network("resumeCluster");
    answers.push("The money is on its way.");
    await untilAnswered([laptop, phone], answers);

    await phone.tab.reload();
    const shown = await phone.until(({ states, chats }) => states.at(-1) === "Done" && chats.length > 0);
    assert.deepEqual([shown.questions.length, shown.answers, shown.payments, shown.errors], [5, answers, ["Paid"], []]);
    assert.deepEqual(await laptop.untilEnded("Done"), shown);
    assert.equal(example.output().split(`paid $20 to ${engine.name}.`).length - 1, 1);
    assert.deepEqual(
      (await laptop.requests()).filter(({ body }) => body?.messages),
      [],
    );
  });
}

async function assertRenamesAndDeletes({ laptop, phone }: Record<"laptop" | "phone", ChatPage>): Promise<void> {
  await phone.press("Rename", "Café & more");
  await phone.until(({ chats }) => chats[0] === "Café & more");
  await phone.press("Delete");
  await phone.until(
    ({ chats, questions, errors }) => !chats.includes("Café & more") && questions.length + errors.length === 0,
  );
  await laptop.until(({ questions, errors }) => questions.length === 0 && errors.length === 1);
}

for (const engine of variantsOf([chromium, firefox, webkit])) {
  test(`in ${engine.name}, a chat keeps a photo, is listed with one request, and is edited, renamed and deleted`, {
    timeout,
    ...engine.needs,
  }, async () => {
    const user = `erin-${engine.name}`;
    const other = await askAs(user);
    await using devices = await openDevices(engine, { user });
    const { laptop, phone } = devices;
    await laptop.until(({ chats }) => chats.length === 2);
    const { length } = await laptop.requests();
    const photoBytes = isLong ? 10_000_000 : 800_000;
    await phone.attach(photoBytes);
    await phone.ask("Look");
    await untilAnswered([laptop, phone], ["1", "What a nice photo."]);
    assert.deepEqual(await laptop.photos(), [photoBytes]);

    await laptop.ask("Count to 2");
    await untilAnswered([laptop, phone], ["1", "What a nice photo.", "1 2"]);
    const requests = async () => (await laptop.requests()).slice(length);
    const lists = async () => (await requests()).filter(({ url }) => url.endsWith("/ListStreams")).length;
    await until(async () => (await lists()) >= 2);
    assert.ok((await lists()) <= 4, "one for each question, and perhaps its copy");
    assert.deepEqual(
      (await requests()).filter(({ text }) => text.includes(other.id)),
      [],
    );

    await laptop.press("Edit", "Count to 3");
    for (const page of [laptop, phone]) await page.until(({ questions }) => questions.join() === "Count to 3");
    await untilAnswered([laptop, phone], ["1 2 3"]);
    await assertRenamesAndDeletes(devices);
    assert.deepEqual(await streamsBelow(`users/${user}/`), [`users/${user}/chats/${other.id}`]);
  });
}

/** Starts a chat without a browser. */
async function askAs(user: string, text = "Recall"): Promise<Chat<UIMessage>> {
  const options = { prefix: `users/${user}/`, api: `${url}api/chat`, headers: { cookie: `stub-user=${user}` } };
  const chat = new Chat({ transport: new TailraceChatTransport({ tailrace: admin, ...options }) });
  await chat.sendMessage({ text });
  assert.ifError(chat.error);
  return chat;
}

test("neither another site nor another user can rename or delete a chat", { timeout }, async () => {
  const { id } = await askAs("frank");
  const send = (method: string, user: string) =>
    fetch(`${url}api/chat?id=${id}`, {
      method,
      headers: { cookie: `stub-user=${user}` },
      ...(/^P/.test(method) && { body: "Other" }),
    });
  // A form sends GET or POST, and a script must ask with OPTIONS first.
  const responses = await Promise.all([
    ...["GET", "POST", "OPTIONS"].map((method) => send(method, "frank")),
    ...["PATCH", "DELETE"].map((method) => send(method, "grace")),
  ]);
  assert.deepEqual(
    responses.map(({ status }) => status),
    [405, 415, 405, 410, 204],
  );
  const { chats } = await new TailraceChatTransport({ tailrace: admin, prefix: "users/frank/" }).list();
  assert.deepEqual(
    chats.map(({ title }) => title),
    ["Recall"],
  );
});

for (const [name, start, options] of variantsOf([
  ["workerd", startInWorkerd, {}],
  ["Next.js", startInNext, needs(nextJs)],
] as const)) {
  test(`in ${name}, an answer outlasts its request, a stop aborts the model, and one of several concurrent questions is answered`, {
    timeout,
    ...options,
  }, async (t) => {
    const host = await start(variables());
    t.after(() => host.end("SIGKILL"));
    const api = `${host.url}/api/chat`;
    assert.equal((await fetch(api, { method: "POST" })).status, 401, host.output());
    const headers = { cookie: `stub-user=${name}` };
    const { token, prefix } = await (await fetch(`${host.url}/api/session`, { method: "POST", headers })).json();
    await using tailrace = connect(nodes, { token });
    if (name === "workerd") {
      const message = { id: "1", role: "user", parts: [{ type: "text", text: "Recall" }] };
      const init = { method: "POST", headers: { ...headers, "content-type": "application/json" } };
      await (await fetch(api, { ...init, body: JSON.stringify({ id: "counted", message }) })).text();
      await host.untilPrinted("/DeleteStream");
      // The free plan allows 50, and a long answer needs half of them.
      assert.ok(host.output().split("subrequest ").length - 1 <= 25, host.output());
    }
    const unload = new AbortController();
    const leaving: typeof fetch = (url, init) => fetch(url, { ...init, signal: unload.signal });
    const first = new Chat({
      transport: new TailraceChatTransport({ tailrace, prefix, api, headers, fetch: leaving }),
    });
    const state = () => `${first.error} ${textOf(first)}\n${host.output()}`;

    const asked = first.sendMessage({ text: "Count" });
    await until(() => isCount(textOf(first)), state);
    unload.abort();
    const { length } = textOf(first);
    const second = new Chat(await new TailraceChatTransport({ tailrace, prefix, api, headers }).load(first.id));
    const resumed = second.resumeStream();
    await until(() => second.status === "streaming" && textOf(second).length > length + 20, state);
    await second.stop();
    await host.untilPrinted('The mock model was aborted: "Count"');
    await Promise.all([asked, resumed]);
    assert.ok(isCount(textOf(first)), state());
    assert.deepEqual(first.lastMessage?.metadata, { closeReason: "stopped" });

    await second.sendMessage({ text: "Count to 3" });
    assert.deepEqual([textOf(second), second.status], ["1 2 3", "ready"]);

    const load = async () =>
      new Chat(await new TailraceChatTransport({ tailrace, prefix, api, headers }).load(first.id));
    const tabs = await Promise.all([load(), load(), load(), load()]);
    await Promise.all(tabs.map((tab) => tab.sendMessage({ text: "Recall" })));
    assert.deepEqual(
      tabs.map((tab) => (tab.error instanceof ChatError ? tab.error.reason : textOf(tab))).sort(),
      ["You said: Count, Count to 3", "stale", "stale", "stale"],
      host.output(),
    );
    for (const method of ["PATCH", "DELETE"]) {
      assert.equal((await fetch(`${api}?id=${first.id}`, { method, headers, body: "Title" })).status, 204);
    }
  });
}

// These come last, because they move the chats of all users.
test("with DATABASE_URL, earlier and new chats are in Postgres, and none is in the cluster", {
  timeout,
  ...chromium.needs,
  ...needsPostgres,
}, async (t) => {
  await askAs("heidi");
  const postgres = await startPostgres();
  t.after(() => postgres.stop());
  const host = await startOnPostgres(variables(), postgres.url);
  t.after(() => host.end("SIGKILL"));
  const isMoved = async () => (await streamsBelow("users/heidi/")).every((name) => name.includes("/live/"));
  await until(isMoved, () => host.output());

  await using devices = await openDevices(chromium, { user: "heidi", address: host.url });
  const { laptop, phone } = devices;
  await phone.ask("Pay Bob $5");
  await laptop.untilEnded("Waiting for you");
  await laptop.press("Deny");
  await untilAnswered([laptop, phone], ["1", "I have not paid."]);
  await until(isMoved, () => host.output());
  await phone.tab.reload();
  const { chats, payments } = await phone.until(({ chats }) => chats.length > 0);
  assert.deepEqual([chats, payments], [["Count to 1", "Recall"], ["Denied"]]);
  await assertRenamesAndDeletes(devices);
});

test("the page lists more than 1,000 chats, and a continued one rises", {
  timeout,
  ...chromium.needs,
  ...needsPostgres,
}, async (t) => {
  const { id } = await askAs("ivan");
  const postgres = await startPostgres();
  t.after(() => postgres.stop());
  await postgresStore(postgres.pool).createTable();
  await postgres.pool.query(`insert into tailrace_chats
    select 'users/ivan/', n, 0, '', clock_timestamp(), n, '{}' from generate_series(1, 1020) n`);
  const host = await startOnPostgres(variables(), postgres.url);
  t.after(() => host.end("SIGKILL"));
  await until(async () => (await streamsBelow("users/ivan/chats/")).length === 0);

  const page = await openPage(chromium, host.url);
  if ((await page.until(({ buttons }) => buttons.length > 0)).buttons.includes("Sign out"))
    await page.press("Sign out");
  await page.signIn("ivan");
  for (let count = 50; count <= 1_000; count += 50) {
    await page.until(({ chats }) => chats.length === count);
    await page.press("Older chats");
  }
  const { chats, buttons } = await page.until(({ chats }) => chats.length === 1_021);
  assert.deepEqual([chats[0], chats.at(-1), buttons.includes("Older chats")], ["1020", "Recall", false]);
  await page.tab.evaluate(`document.querySelector('nav a[href="#${id}"]').click()`);
  await page.untilEnded("Done");
  await page.ask("Count to 1");
  await page.until(({ chats }) => chats[0] === "Recall" && chats.length === 1_021);
  await page.tab.close();
});
