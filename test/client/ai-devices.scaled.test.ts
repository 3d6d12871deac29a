/** Three devices use one chat at random, while requests and responses get lost, and backends die at any of their calls. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { Code, ConnectError } from "@connectrpc/connect";
import { type ChatStore, deleteChat, type handleChat, moveAnswer } from "../../src/client/ai/index.ts";
import { postgresStore } from "../../src/client/ai/postgres.ts";
import { toRequestError } from "../../src/client/common/errors.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { createFetchTransport } from "../../src/client/transport/fetch-transport.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest, runsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { needsPostgres, startPostgres } from "../support/postgres.ts";
import { repository } from "../support/released.ts";
import { chooseSeed, seeded } from "../support/seeded.ts";
import { until } from "../support/until.ts";
import { approve, asJson, chatApp, isIdle, requestOf, said, textsOf, turns } from "./support/chat-app.ts";

const slow = { timeout: 600_000 };
const steps = 40;
/** Most requests make fewer calls to the cluster and the store. */
const callsMax = 10;
const firstSeed = chooseSeed("chat devices");
const data = temporaryFolder();
const folders = [1, 2, 3].map(() => temporaryFolder());
let node: NodeProcess;
let tailrace: Tailrace;
let handlers: (typeof handleChat)[];
before(async () => {
  node = await startNode({ data });
  tailrace = connect(node.url);
  handlers = await Promise.all(folders.map(separateHandler));
}, slow);
after(async () => {
  await tailrace.close({ timeoutMs: 0 });
  await node.end("SIGTERM");
});

test("in the cluster, no turn vanishes, no tool runs twice, and all tabs end equal", slow, () => runAll(undefined));

longTest(
  "in PostgreSQL, no turn vanishes, no tool runs twice, and all tabs end equal",
  {
    ...slow,
    ...needsPostgres,
  },
  async (t) => {
    const postgres = await startPostgres();
    t.after(() => postgres.stop());
    const store = postgresStore(postgres.pool);
    await store.createTable();
    await runAll(store);
  },
);

async function runAll(store: ChatStore | undefined): Promise<void> {
  const counts = { turns: 0, payments: 0, deaths: 0, stale: 0, guessed: 0, conflicts: 0 };
  await Promise.all([false, true].map((isLater) => dieAtEachCall(store, isLater)));
  await Promise.all(Array.from({ length: runsOf(15) }, (_, at) => run(firstSeed + at, store, counts)));
  console.log(counts);
  assert.ok(Object.values(counts).every((count) => count > 0));
}

/** One process runs a chat's requests in turn. Copies of the module race like separate processes. */
async function separateHandler(folder: string): Promise<typeof handleChat> {
  const copied = "src/client/ai";
  fs.cpSync(path.join(repository, copied), path.join(folder, copied), { recursive: true });
  const siblings = fs.readdirSync(path.join(repository, "src/client")).map((name) => `src/client/${name}`);
  for (const name of ["node_modules", "src/base", "src/model", "src/wire", ...siblings]) {
    if (name !== copied) fs.symlinkSync(path.join(repository, name), path.join(folder, name));
  }
  return (await import(path.join(folder, copied, "handler.ts"))).handleChat;
}

/** A backend that dies just before or after one of its calls, once `life.halfCalls` is set. */
function mortalBackend(store: ChatStore | undefined, counts: Record<string, number>) {
  const life = { halfCalls: Infinity, reads: 0 };
  const step = () => {
    if (--life.halfCalls > 0) return;
    if (life.halfCalls === 0) void client.close({ timeoutMs: 0 }).then(() => counts.deaths++);
    throw new ConnectError("the backend is dead", Code.FailedPrecondition);
  };
  const mortal =
    (call) =>
    async (...args) => {
      step();
      if (call === store?.read || args[0].name === "Read") life.reads++;
      const calling = Promise.resolve(call(...args));
      const isConflict = await calling.then(
        (result) => result === false,
        (error) => toRequestError(error).reason === "OFFSET_TAKEN",
      );
      if (isConflict) counts.conflicts++;
      step();
      return await calling;
    };
  const real = createFetchTransport({ baseUrl: node.url });
  const client = connect(node.url, { transport: { ...real, unary: mortal(real.unary.bind(real)) } });
  const mortalStore = store && { read: mortal(store.read), append: mortal(store.append), delete: mortal(store.delete) };
  return { options: { tailrace: client, store: mortalStore }, life, isDead: () => life.halfCalls <= 0 };
}

/** The backend of a question without a read dies. A second one gets the repeated request, and a third the next. */
async function dieAtEachCall(store: ChatStore | undefined, isLater: boolean): Promise<void> {
  const dieAt = async (halfCalls: number) => {
    using app = chatApp(tailrace, { store, writerTimeoutMs: 1_000 });
    const dying = mortalBackend(store, {});
    const ask = async (text: string, seen: string | null, at: number) => {
      const body = JSON.stringify({ id: "c", message: said("user", text), chatIntent: { seen } });
      const response = await handlers[at](requestOf({ body }), { ...app.options, ...(at === 0 && dying.options) });
      return /"answerId":"(\w+)"/.exec(await response.text())?.[1] ?? null;
    };
    const seen = isLater ? await ask("one", null, 0) : null;
    dying.life.halfCalls = halfCalls;
    await ask("two", seen, 0);
    const answerId = await ask("two", seen, 1);
    // A stream that has no turn stays until its timeout has closed it.
    await until(async () => (await tailrace.list(`${app.prefix}answers/`)).streams.every(({ closed }) => closed));
    await ask("three", answerId, 2);
    const streams = await app.streams();
    const stored = (await app.stored()).join();
    assert.match(stored, new RegExp(`^${isLater ? `${turns("one")},` : ""}two,(re |re two)?,${turns("three")}$`));
    const prompts = app.prompts.filter((messages) => messages.at(-1)?.id === "two");
    assert.deepEqual([prompts.length <= 1, streams.length], [true, 1], `after ${halfCalls} half calls`);
    await dying.options.tailrace.close();
  };
  await Promise.all(Array.from({ length: 14 }, (_, at) => dieAt(at + 1)));
}

async function run(seed: number, store: ChatStore | undefined, counts: Record<string, number>): Promise<void> {
  // Two sources, so that the users' choices don't depend on the number of requests.
  const [user, fate] = [seeded(seed, 0), seeded(~seed, 0)];
  const pick = <Item>(items: readonly Item[]) => items[user.between(0, items.length - 1)];
  using app = chatApp(tailrace, { store, writerTimeoutMs: 1_000 });
  const history = [`seed ${seed}`];
  /** The texts of the questions that the backend has accepted, and of the answers that a tab has shown. */
  const acknowledged = new Set<string>();
  /** The texts that a user saw when editing or regenerating an earlier message, or when deleting the chat. */
  const dropped = new Set<string>();
  let hasFaults = true;
  let asking = 0;

  const doomed = (backend = mortalBackend(store, counts)) => {
    backend.life.halfCalls = fate.between(1, 2 * callsMax);
    return backend;
  };
  const backends = handlers.map(() => mortalBackend(store, counts));
  let chosen = 0;
  const fetch = async (_, init) => {
    const { chatIntent, message } = JSON.parse(init.body);
    const fault = hasFaults ? fate.between(1, 12) : 0;
    if (fault === 1) throw new TypeError("Failed to fetch");
    // A backend that has finished the last turn decides the next one without a read.
    if (fate.between(0, 1) === 0) chosen = fate.between(0, handlers.length - 1);
    if (backends[chosen].isDead()) backends[chosen] = mortalBackend(store, counts);
    const backend = fault >= 11 ? doomed(backends[chosen]) : backends[chosen];
    const { reads } = backend.life;
    asking++;
    const options = { ...app.options, ...backend.options };
    const response = await handlers[chosen](requestOf(init), options).finally(() => asking--);
    if (response.ok && chatIntent?.seen && backend.life.reads === reads) counts.guessed++;
    if (chatIntent) history.push(`  ${textsOf({ messages: [message] })}: ${response.status}, fault ${fault}`);
    if (response.status === 409) counts.stale++;
    if (response.ok && message?.role === "user") acknowledged.add(message.parts[0].text);
    if (fault === 2 || backend.isDead()) throw new TypeError("Failed to fetch");
    return response;
  };
  const open = (isNew = false) => app.open({ isNew, follow: true, page: { fetch } });
  const tabs = [await open(true), await open(true), await open(true)];
  const report = () => [...history, ...tabs.map((tab) => `${tab.status} ${tab.error} ${textsOf(tab)}`)].join("\n");
  const drop = (texts: readonly string[]) => {
    for (const text of texts) dropped.add(text).add(`re ${text}`);
  };
  const checkStored = async () => {
    for (const text of tabs.flatMap(textsOf)) if (/^re (ask|slow)\d+$/.test(text)) acknowledged.add(text);
    const expected = [...acknowledged];
    // A running answer is not loaded.
    const stored = (await app.stored()).flatMap((text, at, all) =>
      at === all.length - 1 ? [text, `re ${text}`] : text,
    );
    const lost = expected.filter(
      (text) => !dropped.has(text) && !stored.some((each) => each.split(/re result|re $/)[0] === text),
    );
    assert.deepEqual(lost, [], `${report()}\nstored: ${stored}`);
  };

  const actions = {
    ask: (tab, step) => void tab.sendMessage({ text: pick(["ask", "slow", "pay", "pay", "pay"]) + step }),
    edit(tab, step) {
      const message = pick(tab.messages.filter(({ role }) => role === "user").slice(-2));
      if (message === undefined) return;
      drop(textsOf(tab).slice(tab.messages.indexOf(message)));
      void tab.sendMessage({ text: `ask${step}`, messageId: message.id });
    },
    regenerate(tab) {
      dropped.add(`re ${textsOf(tab)[tab.messages.findLastIndex(({ role }) => role === "user")]}`);
      if (tab.messages.length > 0) void tab.regenerate();
    },
    retry(tab) {
      if (tab.lastMessage?.role === "user") dropped.add(`re ${textsOf(tab).at(-1)}`);
      if (tab.error && tab.messages.length > 0) void tab.sendMessage();
    },
    approve: () => Promise.all(tabs.filter(isIdle).map((tab) => approve(tab, user.between(0, 5) > 0))),
    stop: (tab) => tab.stop(),
    async reload(tab) {
      tab.close();
      tabs[tabs.indexOf(tab)] = await open();
    },
    async delete(tab, step) {
      for (let at = 0; at < step; at++) drop(["ask", "slow", "pay"].map((kind) => kind + at));
      await deleteChat({ ...app.place, ...doomed().options }).catch(() => deleteChat(app.place));
      await actions.reload(tab);
    },
  };
  const deletesAt = user.between(0, 2 * steps);
  for (let step = 0; step < steps; step++) {
    const tab = pick(tabs);
    const isOpen = textsOf(tab).at(-1)?.includes("[approval-");
    const choices = isOpen
      ? "approve approve approve retry retry ask reload"
      : "ask ask ask ask edit regenerate retry reload";
    const name = step === deletesAt ? "delete" : pick((isIdle(tab) ? choices : "stop stop reload").split(" "));
    history.push(`${step}: tab ${tabs.indexOf(tab)} ${name}, showing ${textsOf(tab)}`);
    await actions[name](tab, step);
    // Each click has its own task. The SDK becomes busy only after some microtasks.
    await new Promise((resolve) => setImmediate(resolve));
    // Otherwise the next step races with this one.
    if (user.between(0, 2) === 0) continue;
    await checkStored();
    await until(
      () => asking === 0 && tabs.every((each) => isIdle(each) || /slow/.test(textsOf(each).slice(-3))),
      report,
    );
  }

  hasFaults = false;
  for (const backend of backends) if (!backend.isDead()) backend.life.halfCalls = Infinity;
  // A last question replaces each tab's draft.
  for (const [at, tab] of tabs.entries()) {
    const text = `ask${steps + at}`;
    await until(async () => {
      globalThis.dispatchEvent(new Event("focus"));
      await tab.stop();
      if ((await app.stored()).length === 0) await (await app.open()).sendMessage({ text: "hello" });
      if (isIdle(tab)) await tab.sendMessage({ text });
      return acknowledged.has(text);
    }, report);
  }
  await until(async () => {
    const { messages } = await app.open();
    return tabs.every((tab) => isIdle(tab) && isDeepStrictEqual(asJson(tab.messages), asJson(messages)));
  }, report);
  await checkStored();
  const paid = app.payments.map(({ toolCallId }) => toolCallId);
  assert.deepEqual(paid, [...new Set(paid)], report());
  const ofSdk = app.errors.filter((error) => error.name.startsWith("AI_"));
  assert.deepEqual(ofSdk, [], report());
  await until(() => moveAnswer(app.place).then(async () => (await app.streams()).length === 1), report);
  counts.turns += app.prompts.length;
  counts.payments += paid.length;
}
