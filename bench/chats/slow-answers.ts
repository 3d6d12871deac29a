/**
 * The delay of one answer's tokens, while the same backend writes many slow answers.
 * @module
 */
import { connect, json } from "../../src/client/index.ts";
import { percentiles } from "../cluster/load.ts";
import { startChild } from "./child.ts";
import type { SlowLoad } from "./slow-backend.ts";
import type { System } from "./systems.ts";
import { delayMsOf, tokenLength } from "./tokens.ts";

/** A backend whose calls are queued may never begin all answers. It is measured beside those that it has begun. */
const beginMaxMs = (answers: number) => 15_000 + answers * 20;
const settleMs = 2_000;
/** A token that has not arrived by then counts with its delay so far. */
const lateMaxMs = 10_000;

export async function measureSlowAnswers(
  system: System,
  answers: number,
  seconds: number,
): Promise<{ p50Ms: number; p99Ms: number; maxMs: number }> {
  const { target } = system;
  if (target.kind !== "tailrace") throw new Error(`Cannot measure slow answers with ${system.name}: use TypeScript`);
  await using backend = await startChild("slow-backend.ts", target);
  await using reader = connect(target.urls, { token: target.token });
  // Each answer has its own user, because users have quotas.
  const prefix = `users/slow-${crypto.randomUUID()}-`;
  const begun = await backend.ask<number>({ prefix, answers, beginMaxMs: beginMaxMs(answers) } satisfies SlowLoad);
  if (begun < answers) console.log(`  only ${begun} of ${answers} slow answers have begun`);
  const { streams } = await reader.list(`${prefix}measured/`);
  const name = streams.find(({ settings }) => settings.writerTimeoutMs)?.name;
  if (name === undefined) throw new Error("The measured answer has ended early");

  const startMs = Date.now() + settleMs;
  const endMs = startMs + seconds * 1_000;
  const signal = AbortSignal.timeout(endMs + lateMaxMs - Date.now());
  const chunks = reader.stream(name, { codec: json<{ delta?: string }>() });
  const delaysMs: number[] = [];
  let dueMs = startMs;
  for await (const { value } of chunks.read({ from: "latest", follow: true, signal })) {
    const { delta = "" } = value;
    const nowMs = Date.now();
    for (let at = 0; at < delta.length; at += tokenLength) {
      dueMs = nowMs - delayMsOf(delta.slice(at, at + tokenLength), nowMs);
      if (dueMs >= startMs && dueMs < endMs) delaysMs.push(nowMs - dueMs);
    }
    if (dueMs >= endMs) break;
  }
  if (dueMs < endMs) delaysMs.push(Date.now() - dueMs);
  return { ...percentiles(delaysMs), maxMs: Math.max(...delaysMs) };
}
