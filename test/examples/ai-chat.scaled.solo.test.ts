/** examples/ai-chat on its three nodes: the page in three browsers at once, and the backend on other hosts. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { Chat } from "@ai-sdk/react";
import { createUIMessageStream } from "ai";
import { handleChat, TailraceChatTransport } from "../../src/client/ai/index.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { type Browser, engines } from "../browser/support/engines.ts";
import { read, root } from "../support/doc-pages.ts";
import { variantsOf } from "../support/long.ts";
import type { ServerProcess } from "../support/node-process.ts";
import { needs, unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { downloads } from "../tools/downloads.ts";
import { startExample } from "./support/applications.ts";
import { startInNext, startInWorkerd } from "./support/chat-hosts.ts";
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
    await admin?.close();
    await example.end("SIGTERM");
  },
  { timeout },
);

test("about ten lines name tailrace or something imported from it", () => {
  const code = sources.join("").replace(/\/\*\*.*?\*\//gs, "");
  const imported = [...code.matchAll(/import \{ (.*) \} from "tailrace/g)].flatMap(([, list = ""]) => list.split(", "));
  const lines = code.match(new RegExp(`^.*\\b(tailrace|${imported.join("|")})\\b.*$`, "gm")) ?? [];
  assert.ok(lines.length > 0 && lines.length <= 10, lines.join("\n"));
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
  /** A user who is named after the browser, and has three tabs. */
  interface User extends Record<"first" | "second" | "thinking", ChatPage> {
    readonly name: string;
  }
  const browsers: Browser[] = [];
  let users: User[];
  after(() => Promise.all(browsers.map((browser) => browser.close())), { timeout });

  // The example's chats last a day. This one expires while the tests run.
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
    users = await Promise.all(
      installed.map(async ({ name, launch }) => {
        const browser = await launch();
        browsers.push(browser);
        const open = async () => new ChatPage(await browser.open(url));
        const thinking = await open();
        await thinking.signIn(name);
        return { name, thinking, second: await open(), first: await open() };
      }),
    );
    await forAll(async ({ name, first, thinking }) => {
      // The model's silence passes during the next tests.
      await thinking.ask("Think");
      await thinking.until(({ chats }) => chats.length === 1);
      await first.ask(`Count for ${name}`);
      await first.until(({ chats }) => chats.join() === `Count for ${name},Think`);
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
    await forAll(async ({ thinking }) => {
      const { answers, errors } = await thinking.untilEnded("Done");
      assert.deepEqual([answers, errors], [["Let me think. A slow model is not dead."], []]);
      await thinking.tab.close();
    });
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

  test("another user gets neither the chat nor its answer", { timeout }, () =>
    forAll(async (user) => {
      const { name, first } = user;
      const directRead = `fetch("/api/session", { method: "POST" }).then(async (session) => {
        const headers = { authorization: "Bearer " + (await session.json()).token };
        const path = "/v1/streams/${encodeURIComponent(await newestAnswer(user))}/records";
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

  test("a link to a deleted answer, or to an expired one, says so", { timeout }, async () => {
    await until(async () => (await admin.list("users/carol/")).streams.length === 0);
    await forAll(async (user) => {
      const { first } = user;
      const saysExpired = ({ errors, buttons }: Shown) => /expired/.test(errors.join()) && buttons.includes("Send");
      await admin.stream(await newestAnswer(user)).delete();
      await first.tab.reload();
      assert.deepEqual((await first.until(saysExpired)).states, ["Stopped", "Failed", "Abandoned by the backend"]);
      await first.press("Sign out");
      await first.signIn("carol");
      await first.tab.goto(`${url}?link#old`);
      assert.deepEqual((await first.until(saysExpired)).questions, []);
    });
  });
});

for (const [name, start, options] of [
  ["workerd", startInWorkerd, {}],
  ["Next.js", startInNext, needs(downloads.next)],
] as const) {
  test(`in ${name}, an answer outlasts its request, a stop aborts the model, and the next answer completes`, {
    timeout,
    ...options,
  }, async (t) => {
    const keys = { BACKEND_KEY: fileOf("keys/backend.key"), SERVICE_KEY: fileOf("keys/service.key") };
    const host = await start({ NODES: nodes.join(), ...keys });
    t.after(() => host.end("SIGKILL"));
    const api = `${host.url}/api/chat`;
    assert.equal((await fetch(api, { method: "POST" })).status, 401, host.output());
    const headers = { cookie: `stub-user=${name}` };
    const { token, prefix } = await (await fetch(`${host.url}/api/session`, { method: "POST", headers })).json();
    await using tailrace = connect(nodes, { token });
    const unload = new AbortController();
    const leaving: typeof fetch = (url, init) => fetch(url, { ...init, signal: unload.signal });
    const first = new Chat({
      transport: new TailraceChatTransport({ tailrace, prefix, api, headers, fetch: leaving }),
    });
    const textOf = (chat: typeof first) => chat.lastMessage?.parts.find((part) => part.type === "text")?.text ?? "";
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
  });
}
