/**
 * `npm run bench -- stored-chats`: more chats than a cluster has room for pass through it into PostgreSQL. This process is both
 * the backend and the pages.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createUIMessageStream, type UIMessage } from "ai";
import { concurrently } from "../src/base/concurrently.ts";
import { type ChatOptions, handleChat, postgresStore, TailraceChatTransport } from "../src/client/ai/index.ts";
import { connect } from "../src/client/index.ts";
import { type Cluster, startCluster } from "../test/support/cluster.ts";
import { Metrics } from "../test/support/metrics.ts";
import { needsPostgres, type Postgres, startPostgres } from "../test/support/postgres.ts";
import { until } from "../test/support/until.ts";
import { threeNodes } from "./cluster/setups.ts";
import { machineFacts } from "./peers/machine.ts";

type Backend = Omit<ChatOptions, "prefix">;

interface User {
  readonly prefix: string;
  readonly chatIds: readonly string[];
}

const streamsMax = 2_000;
const idleTtlMs = 10_000;
/** A faster machine would fill the cluster within one lifetime. */
const chatsMaxPerS = 100;
const chatsPerUser = 20;
const usersAtOnce = 32;
const answerTokens = 50;
const progressEveryChats = 1_000;

/** Prints a line for each figure. Fails unless every chat is answered, is listed, and loads whole. */
export async function benchStoredChats(parent: string, chats: number): Promise<void> {
  if (needsPostgres.skip) throw new Error("This benchmark needs PostgreSQL. Install it with: npm run test:tools");
  const postgres = await startPostgres({ syncs: true });
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  try {
    for (const [fact, value] of Object.entries(await machineFacts(folder, 1))) say(fact, value.toLocaleString("en"));
    say("PostgreSQL", (await postgres.pool.query("show server_version")).rows[0].server_version);
    await using cluster = await startCluster({ ...threeNodes, folder, args: ["--streams-max", `${streamsMax}`] });
    await measure(cluster, postgres, chats);
  } finally {
    await postgres.stop();
    fs.rmSync(folder, { recursive: true, force: true });
  }
}

async function measure(cluster: Cluster, { pool }: Postgres, chats: number): Promise<void> {
  await using tailrace = connect(cluster.urls);
  const store = postgresStore(pool);
  await store.createTable();
  const errors: unknown[] = [];
  const backend: Backend = { tailrace, store, idleTtlMs, onError: (error) => errors.push(error) };
  const ids = Array.from({ length: chats }, (_, at) => `chat-${at}`);
  const users = Array.from({ length: Math.ceil(chats / chatsPerUser) }, (_, at) => ({
    prefix: `users/${at}/`,
    chatIds: ids.slice(at * chatsPerUser, (at + 1) * chatsPerUser),
  }));

  let [asked, peakStreams] = [0, 0];
  const askingMs = performance.now();
  await concurrently(users, usersAtOnce, async ({ prefix, chatIds }) => {
    for (const chatId of chatIds) {
      await Promise.all([ask(backend, prefix, chatId), sleep((1_000 * usersAtOnce) / chatsMaxPerS)]);
      if (++asked % progressEveryChats === 0 || asked === chats) say("asked and answered", rateOf(asked, askingMs));
    }
    const streams = (await Metrics.of(cluster.node(0).url)).get("tailrace_streams");
    peakStreams = Math.max(peakStreams, streams);
  });
  say("most streams in a sample", `${peakStreams} of ${streamsMax}`);
  await until(async () => (await tailrace.list("users/", { limit: 1 })).streams.length === 0);

  const loadingMs = performance.now();
  await concurrently(users, usersAtOnce, (user) => checkChats(backend, user));
  say("listed and loaded, with no stream left", rateOf(chats, loadingMs));
  say("calls of onError", [errors.length, ...new Set(errors.slice(0, 5).map(String))].join("; "));
  const { rows } = await pool.query("select pg_total_relation_size('tailrace_chats') as bytes");
  say("table and indexes", `${Math.round(rows[0].bytes / chats)} bytes for each chat`);
}

async function ask(backend: Backend, prefix: string, chatId: string): Promise<void> {
  const work: Promise<unknown>[] = [];
  const page = openPage(backend, prefix, (promise) => work.push(promise));
  const messages: UIMessage[] = [{ id: "question", role: "user", parts: [{ type: "text", text: questionOf(chatId) }] }];
  const chunks = await page.sendMessages({
    chatId,
    messages,
    trigger: "submit-message",
    messageId: undefined,
    abortSignal: undefined,
  });
  const reader = chunks.getReader();
  let text = "";
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    if (next.value.type === "text-delta") text += next.value.delta;
  }
  await Promise.all(work);
  assert.equal(text, tokensOf(chatId).join(""));
}

async function checkChats(backend: Backend, { prefix, chatIds }: User): Promise<void> {
  const page = openPage(backend, prefix);
  const { chats } = await page.list({ limit: chatsPerUser + 1 });
  assert.deepEqual(
    chats.map(({ id, title }) => [id, title]),
    chatIds.map((id) => [id, questionOf(id)]).reverse(),
  );
  for (const id of chatIds) {
    const { messages } = await page.load(id);
    const texts = messages.flatMap(({ parts }) => parts.map((part) => part.type === "text" && part.text));
    assert.deepEqual(texts, [questionOf(id), tokensOf(id).join("")]);
  }
}

function openPage(
  backend: Backend,
  prefix: string,
  waitUntil?: (work: Promise<unknown>) => void,
): TailraceChatTransport {
  return new TailraceChatTransport({
    tailrace: backend.tailrace,
    prefix,
    store: true,
    fetch: (_, init) =>
      handleChat(new Request("http://localhost/api/chat", init), { ...backend, prefix, answer, waitUntil }),
  });
}

function answer({ chatId }: { readonly chatId: string }) {
  return createUIMessageStream({
    execute({ writer }) {
      writer.write({ type: "text-start", id: "text" });
      for (const delta of tokensOf(chatId)) writer.write({ type: "text-delta", id: "text", delta });
      writer.write({ type: "text-end", id: "text" });
    },
  });
}

function questionOf(chatId: string): string {
  return `What is ${chatId} about?`;
}

function tokensOf(chatId: string): string[] {
  return Array.from({ length: answerTokens }, (_, at) => (at === 0 ? chatId : ` w${at}`));
}

function rateOf(chats: number, beginMs: number): string {
  const seconds = (performance.now() - beginMs) / 1_000;
  return `${chats} chats in ${seconds.toFixed(0)} s, ${(chats / seconds).toFixed(0)}/s`;
}

function say(what: string, figures: string): void {
  console.log(`${what}: ${figures}`);
}
