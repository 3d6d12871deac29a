/**
 * One window of the chats' load.
 * @module
 */
import { setTimeout as sleep } from "node:timers/promises";
import { cpuS, residentBytes } from "../cluster/usage.ts";
import type { Unit } from "../peers/report.ts";
import { startChild, startPythonBackend } from "./child.ts";
import type { PagesLoad, PagesResult } from "./pages.ts";
import type { System } from "./systems.ts";
import { tokensPerS } from "./tokens.ts";

export type Figure = readonly [work: string, value: number, unit: Unit];

export interface Processes extends AsyncDisposable {
  readonly system: System;
  readonly backend: Awaited<ReturnType<typeof startChild>>;
  readonly pages: Processes["backend"];
}

/** The length of most answers, so that questions are spread evenly. */
export const rampMs = 5_000;
export const p99MaxMs = 250;
/** A page that waits for its first token gets no others, which would hide an overload. */
const rateMin = 0.9;

/** Adds a backend and pages to a system. Disposing of them ends the system too. */
export async function withClients(system: System): Promise<Processes> {
  const { target } = system;
  const backend = await (target.kind === "python" ? startPythonBackend(target) : startChild("backend.ts", target));
  // Real pages don't share Bun's limit of 256 requests at once.
  const pages = await startChild("pages.ts", target, { BUN_CONFIG_MAX_HTTP_REQUESTS: "10000" });
  const end = async () => {
    for (const each of [pages, backend, system]) await each[Symbol.asyncDispose]();
  };
  return { system, backend, pages, [Symbol.asyncDispose]: end };
}

export async function measure(
  { system, backend, pages }: Processes,
  { chats, seconds, discovers = false }: { chats: number; seconds: number; discovers?: boolean },
) {
  const users = Array.from({ length: chats }, () => crypto.randomUUID());
  const signed = await Promise.all(users.map(async (user) => ({ user, token: await system.tokenOf(user, discovers) })));
  const troublesBefore = await system.troubles?.();
  const api = await backend.ask<string>({});
  const startMs = Date.now() + rampMs;
  const endMs = startMs + 1_000 * seconds;
  const sample = async (atMs: number) => {
    await sleep(Math.max(atMs - Date.now(), 0));
    const cpu = [backend.pid, pages.pid, ...system.pids].map(cpuS);
    // An overloaded node may reject the scrape.
    return { cpu, counts: await system.counts().catch(() => undefined) };
  };
  const [result, before, after] = await Promise.all([
    pages.ask<PagesResult>({ api, pages: signed, discovers, startMs, endMs } satisfies PagesLoad),
    sample(startMs),
    sample(endMs),
  ]);
  const troubles = await system.troubles?.();
  const [rejections, elections] = (["rejections", "elections"] as const).map(
    (name) => (troubles?.[name] ?? 0) - (troublesBefore?.[name] ?? 0),
  );
  const residentMb = Math.round(Math.max(...system.pids.map(residentBytes)) / 1e6);
  const perToken = (total: number, earlier = Number.NaN) => (total - earlier) / result.arrived;
  const [ofBackend = Number.NaN, ofPages, ...nodes] = after.cpu.map((total, at) =>
    Math.round(1e6 * perToken(total, before.cpu[at])),
  );
  const ofAll = nodes.reduce((sum, micros) => sum + micros);
  const ofNodes = `nodes ${ofAll} (${nodes.toSorted((a, b) => b - a).join(" ")})`;
  const steps = Object.entries(after.counts ?? {}).map(([name, total]) => ({
    name,
    count: perToken(total, before.counts?.[name]),
  }));
  const counts = steps.map(({ name, count }) => `${name} ${count.toFixed(3)}`);
  const rate = result.arrived / (chats * tokensPerS * seconds);
  const answersPerCore = Math.round(1e6 / (ofBackend * tokensPerS));
  const failures = Object.entries(result.failures);
  for (const [error, count] of failures) console.log(`FAILED at ${chats} chats, ${count} times: ${error}`);
  const lines = [
    `${Math.round(100 * rate)} % of the model's rate`,
    `delay, ms: median ${result.p50Ms}, p99 ${result.p99Ms}, first token ${result.firstTokenMs}`,
    `CPU for a token, µs: ${ofNodes}, backend ${ofBackend}, pages ${ofPages}`,
    `answers that would fill one core of the backend: ${answersPerCore}`,
    ...(counts.length > 0 ? [`for a token: ${counts.join(", ")}`] : []),
    `memory of the largest node, MB: ${residentMb}; rejections ${rejections}, elections ${elections}`,
  ];
  const figures: Figure[] = [
    [`${chats} chats: servers' CPU for a token`, ofAll, "µs"],
    [`${chats} chats: the busiest one's`, Math.max(...nodes), "µs"],
    [`${chats} chats: the backend's`, ofBackend, "µs"],
    [`${chats} chats: from the question to the first token`, result.firstTokenMs, "ms"],
    [`${chats} chats: from the model to the page, median`, result.p50Ms, "ms"],
    [`${chats} chats: 99th percentile`, result.p99Ms, "ms"],
    ...steps.map(({ name, count }): Figure => [`${chats} chats, steps of 100 tokens: ${name}`, 100 * count, ""]),
  ];
  return {
    lines: lines.join("\n  "),
    figures,
    overload: { chats: Math.round(rate * chats), ...result, elections: elections ?? 0, residentMb },
    isCarried: failures.length === 0 && result.p99Ms < p99MaxMs && rate >= rateMin,
  };
}
