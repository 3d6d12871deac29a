/** Chats beside the pages and backends of 0.3, and with other versions of the AI SDK. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { Chat } from "@ai-sdk/react";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { variantsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { fifthReleasedCommit, fourthReleasedCommit, needsRelease, repository } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { needs } from "../support/skip.ts";
import { aiSdks } from "../tools/downloads.ts";
import {
  approve,
  asJson,
  type ChatApp,
  chatApp,
  requestOf,
  streamOf,
  textsOf,
  turns,
  untilShown,
} from "./support/chat-app.ts";

const slow = { timeout: 120_000 };
const withRelease = { ...slow, ...needsRelease(fourthReleasedCommit) };
const sources = ["client", "access", "wire", "model", "base"].map((part) => `src/${part}`);
const data = temporaryFolder();
const released = temporaryFolder();
const olderData = temporaryFolder();
const olderProgram = releasedProgram(fifthReleasedCommit);
let node: NodeProcess;
let tailrace: Tailrace;
let old: Awaited<ReturnType<typeof clientIn>>;
before(async () => {
  node = await startNode({ data });
  tailrace = connect(node.url);
  if (withRelease.skip) return;
  const input = execFileSync("git", ["archive", fourthReleasedCommit, ...sources], {
    cwd: repository,
    maxBuffer: 1 << 28,
  });
  execFileSync("tar", ["-x", "-C", released], { input });
  old = await clientIn(released);
}, slow);
after(async () => {
  await Promise.all([tailrace, old?.tailrace].map((client) => client?.close({ timeoutMs: 0 })));
  await node.end("SIGTERM");
});

async function clientIn(folder: string) {
  fs.symlinkSync(path.join(repository, "node_modules"), path.join(folder, "node_modules"));
  const { connect } = await import(path.join(folder, "src/client/page.ts"));
  return { ...(await import(path.join(folder, "src/client/ai/index.ts"))), tailrace: connect(node.url) };
}

/** This checkout's client, with another SDK. */
function clientWith(sdk: string) {
  const folder = temporaryFolder();
  for (const source of sources)
    fs.cpSync(path.join(repository, source), path.join(folder, source), { recursive: true });
  fs.mkdirSync(path.join(folder, "src/node_modules"));
  fs.symlinkSync(sdk, path.join(folder, "src/node_modules/ai"));
  return clientIn(folder);
}

const oldBackend = (app: ChatApp) => (_, init) =>
  old.handleChat(requestOf(init), { ...app.options, tailrace: old.tailrace });
const oldTransport = (app: ChatApp, fetch = (_, init) => app.route(init)) =>
  new old.TailraceChatTransport({ tailrace: old.tailrace, prefix: app.prefix, fetch });
const oldPage = async (app: ChatApp, fetch?) => new Chat(await oldTransport(app, fetch).load("c"));

test("an old page asks, edits, approves and reloads with a new backend, but can't overwrite", withRelease, async () => {
  using app = chatApp(tailrace, { seed: undefined });
  const chat = await oldPage(app);
  for (const text of ["one", "two"]) await chat.sendMessage({ text });
  await chat.sendMessage({ text: "edit", messageId: chat.messages[0].id });
  await chat.regenerate();
  const stale = await oldPage(app);
  await chat.sendMessage({ text: "pay" });
  await approve(chat);
  const repeating = new Chat({ id: "c", messages: asJson(chat.messages), transport: oldTransport(app) });
  await chat.sendMessage();
  await Promise.all([stale.sendMessage({ text: "late" }), repeating.sendMessage()]);
  for (const { error } of [stale, repeating]) assert.match(`${error}`, /^ChatError.*Reload/);
  assert.deepEqual(textsOf(await oldPage(app)), [...turns("edit"), "pay", "[output-available]re result"]);
  assert.deepEqual([app.payments.length, (await app.streams()).length, app.errors], [1, 2, []]);
});

test("a chat keeps all turns while old and new pages and backends take turns", withRelease, async () => {
  using app = chatApp(tailrace);
  await (await oldPage(app, oldBackend(app))).sendMessage({ text: "1" });
  const watcher = await app.open({ follow: true });
  const viaOldBackend = () => app.open({ page: { fetch: oldBackend(app) } });
  await (await viaOldBackend()).sendMessage({ text: "2" });
  assert.deepEqual(textsOf(await oldPage(app)), turns("1", "2"));
  await (await app.open()).sendMessage({ text: "3" });
  assert.deepEqual([await app.streams(), textsOf(await oldPage(app))], [["chats/c"], ["Reload the page."]]);
  assert.equal((await oldTransport(app).list()).chats[0].title, "1");
  await (await oldPage(app, oldBackend(app))).sendMessage({ text: "4" });
  await (await viaOldBackend()).sendMessage({ text: "5" });
  const open = new Chat({ id: "c", messages: (await app.open()).messages, transport: oldTransport(app) });
  await open.sendMessage({ text: "6" });
  assert.equal(textsOf(open).at(-1), "re 6");
  await (await app.open()).sendMessage({ text: "7" });
  await untilShown(watcher, turns(..."1234567"));
  assert.deepEqual([await app.stored(), await app.streams(), app.errors], [turns(..."1234567"), ["chats/c"], []]);
});

test("a chat that an open call has broken works again", withRelease, async () => {
  using app = chatApp(tailrace);
  const broken = await oldPage(app, oldBackend(app));
  for (const text of ["browse", "fails"]) await broken.sendMessage({ text });
  const chat = await app.open();
  await chat.sendMessage({ text: "works" });
  assert.deepEqual([broken.status, textsOf(chat).at(-1)], ["error", "re works"]);
});

for (const name of variantsOf(["ai6", "ai5"])) {
  test(`${name} gets one warning, and answers a plain question`, { ...slow, ...needs(aiSdks.pinned) }, async (t) => {
    const warn = t.mock.method(console, "warn", () => {});
    const client = await clientWith(aiSdks.pinned.path(`node_modules/${name}`));
    await using tailrace = client.tailrace;
    using app = chatApp(tailrace);
    const fetch = (_, init) => client.handleChat(requestOf(init), app.options);
    const load = () => new client.TailraceChatTransport({ tailrace, prefix: app.prefix, fetch }).load("c");
    await new Chat(await load()).sendMessage({ text: "q" });
    assert.deepEqual([await app.streams(), textsOf(await load())], [["chats/c"], turns("q")]);
    assert.deepEqual(
      warn.mock.calls.map((call) => /ai 7.1 or later/.test(call.arguments[0])),
      [true],
    );
  });
}

for (const name of variantsOf(["pinned", "newest"] as const)) {
  test(`with the ${name} SDK, a reload gives the model the same history`, {
    ...slow,
    ...needs(aiSdks[name]),
  }, async (t) => {
    const warn = t.mock.method(console, "warn");
    const folder = aiSdks[name].path("node_modules/ai");
    const [client, sdk] = await Promise.all([clientWith(folder), import(path.join(folder, "dist/index.js"))]);
    const call = { toolCallId: "a", toolName: "search" };
    const first = [
      { type: "start-step" },
      { ...call, type: "tool-input-available", input: {}, providerMetadata: { p: { item: "call" } } },
      {
        type: "finish-step",
        runningToolResults: [{ ...call, type: "tool-result", output: { type: "text", value: "…" } }],
      },
      { type: "start-step" },
      { ...call, type: "tool-output-available", output: 1, providerMetadata: { p: { item: "result" } } },
      { type: "finish-step", lateToolCallIds: ["a"] },
    ];
    const answers = [first, [{ type: "finish" }]];
    await using tailrace = client.tailrace;
    using app = chatApp(tailrace, { answer: () => streamOf(answers.shift()) });
    const fetch = (_, init) => client.handleChat(requestOf(init), app.options);
    const transport = new client.TailraceChatTransport({ tailrace, prefix: app.prefix, fetch });
    const chat = new Chat(await transport.load("c"));
    await chat.sendMessage({ text: "q" });
    await chat.sendMessage();
    await app.streams();
    const partsOf = async (stream) => asJson((await Array.fromAsync(sdk.readUIMessageStream({ stream }))).at(-1).parts);
    const live = await partsOf(streamOf(first));
    assert.match(JSON.stringify(live), /runningToolResults.*resultProviderMetadata.*lateToolCallIds/);
    assert.deepEqual(asJson((await transport.load("c")).messages[1].parts), live);
    assert.deepEqual([await partsOf(await transport.reconnectToStream({ chatId: "c" })), warn.mock.calls], [live, []]);
  });
}

test("a chat works on a released node", {
  ...slow,
  ...needsRelease(fifthReleasedCommit),
}, async (t) => {
  const older = await startNode({ data: olderData, program: olderProgram });
  t.after(() => older.end("SIGTERM"));
  await using client = connect(older.url);
  using app = chatApp(client);
  const chat = await app.open({ isNew: true });
  for (const text of ["one", "two"]) await chat.sendMessage({ text });
  assert.deepEqual([await app.streams(), await app.stored(), app.errors], [["chats/c"], turns("one", "two"), []]);
});
