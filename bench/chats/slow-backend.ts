/**
 * The process of a backend with one answer at the usual rate, and many slow ones. None of them ends.
 * @module
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { UIMessageChunk } from "ai";
import { concurrently } from "../../src/base/concurrently.ts";
import { clientIn, givenTarget, serveParent } from "./child.ts";
import { tokenAt, tokensPerS } from "./tokens.ts";

export interface SlowLoad {
  readonly prefix: string;
  readonly answers: number;
  readonly beginMaxMs: number;
}

/** A model that thinks, or waits for a tool. */
const slowTokenMs = 10_000;
const questionsAtOnce = 16;
const retryMs = 200;

const target = givenTarget();
if (!("sources" in target)) throw new Error("Slow answers need nodes");
const { connect, handleChat } = await clientIn(target.sources);
const tailrace = connect(target.urls, { token: target.token });

serveParent(async ({ prefix, answers, beginMaxMs }: SlowLoad) => {
  const endMs = Date.now() + beginMaxMs;
  let begun = 0;
  await ask(`${prefix}measured/`, 1_000 / tokensPerS, endMs);
  await concurrently([...Array(answers).keys()], questionsAtOnce, async (at) => {
    if (await ask(`${prefix}${at}/`, slowTokenMs, endMs)) begun++;
  });
  return begun;
});

/** Returns whether the question was accepted in time. */
async function ask(prefix: string, tokenMs: number, endMs: number): Promise<boolean> {
  const messages = [{ id: "question", role: "user", parts: [{ type: "text", text: "Why?" }] }];
  const body = JSON.stringify({ id: "chat", messages });
  for (; Date.now() < endMs; await sleep(retryMs)) {
    const request = new Request("http://localhost", {
      method: "POST",
      headers: { "content-type": "application/json" },
      body,
    });
    const { ok } = await handleChat(request, { tailrace, prefix, answer: () => model(tokenMs), onError: () => {} });
    if (ok) return true;
  }
  return false;
}

function model(tokenMs: number): ReadableStream<UIMessageChunk> {
  let dueMs = Date.now();
  return new ReadableStream({
    start: (chunks) => chunks.enqueue({ type: "text-start", id: "text" }),
    async pull(chunks) {
      while (dueMs > Date.now()) await sleep(Math.ceil(dueMs - Date.now()));
      chunks.enqueue({ type: "text-delta", id: "text", delta: tokenAt(dueMs) });
      dueMs += tokenMs;
    },
  });
}
