/**
 * `tailrace debug profile` and `tailrace debug heap`.
 * @module
 */

import { formatBytes, formatCount } from "../../base/units.ts";
import type { HeapType } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import type { CommandClient } from "../common/connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { printResult, printResults } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { columns } from "../common/table.ts";
import { callMaxMs, callNode, discover, type Target, targetNamed } from "./nodes.ts";
import { outputPath, toStandardOutput, writeOutput } from "./output-path.ts";

interface HeapOptions extends ClientOptions {
  readonly node?: string;
}

interface ProfileOptions extends HeapOptions {
  /** Milliseconds. */
  readonly for: number;
  readonly output?: string;
}

/** The snapshot of a large heap takes minutes on a busy machine. */
const heapMaxMs = 5 * 60_000;

export async function saveCpuProfile(options: ProfileOptions): Promise<void> {
  exitOnSignals();
  const file = outputPath(options.output, "cpu", "cpuprofile");
  await writeOutput(file, await cpuProfileOf(await targetOf(options), options.for));
  if (file === toStandardOutput) return;
  await printResult(options, { file }, `wrote ${file}: load it in the Performance panel of Chrome's DevTools`);
}

export async function printHeap(options: HeapOptions): Promise<void> {
  exitOnSignals();
  const types = await heapOf(await targetOf(options));
  const facts = types.map(({ name, count, bytes }) => ({ name, count: Number(count), bytes: Number(bytes) }));
  await printResults(options, facts, heapText(types).trimEnd());
}

async function targetOf({ server, node }: HeapOptions): Promise<Target> {
  return node === undefined ? { id: "", urls: [server[0]] } : targetNamed(await discover(server), node);
}

export async function cpuProfileOf(target: Target, durationMs: number): Promise<string> {
  const request = { nodeId: target.id, kind: { case: "cpuMs", value: durationMs } } as const;
  const timeoutMs = durationMs + callMaxMs;
  return (await callNode(target, ({ debug }) => debug.profile(request, { timeoutMs }))).cpuProfile;
}

export async function heapOf(target: Target): Promise<readonly HeapType[]> {
  const request = { nodeId: target.id, kind: { case: "heap", value: true } } as const;
  const ask = ({ debug }: CommandClient) => debug.profile(request, { timeoutMs: heapMaxMs });
  return (await callNode(target, ask, { silenceMaxMs: heapMaxMs })).heapTypes;
}

export function heapText(types: readonly HeapType[]): string {
  const sum = (field: "count" | "bytes") => types.reduce((total, type) => total + type[field], 0n);
  const all = [{ name: "(all)", count: sum("count"), bytes: sum("bytes") }, ...types];
  const rows = all.map(({ name, count, bytes }) => [name, formatCount(count), formatBytes(Number(bytes))]);
  return `${columns([["TYPE", "OBJECTS", "SIZE"], ...rows])}\n`;
}
