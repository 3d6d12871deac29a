/**
 * The script of a run: its duration, its numbers of clients and groups, and its faults. It is written as one word, such
 * as `b2400c2g1f0-3,7`, so that a command can repeat a shortened run.
 * - A fault depends only on the seed and its own number, so omitting other faults doesn't change it. The same is true
 *   for clients.
 * @module
 */
import { numbersIn, rangesOf } from "../common/number-ranges.ts";
import { withoutParts } from "../runner/shrink.ts";
import type { ClusterPlan } from "./plan.ts";

export interface RunScript {
  /** How long faults are injected and clients run, in virtual milliseconds. */
  readonly busyMs: number;
  readonly clients: number;
  readonly groups: number;
  /** Numbers of the faults. */
  readonly faults: readonly number[];
}

/** The script of a complete run. */
export function scriptOf({ busyMs, clients, groups, faults }: ClusterPlan): RunScript {
  return { busyMs, clients, groups, faults: faults.map(({ number }) => number).sort((a, b) => a - b) };
}

/** Restricts a plan to the duration, clients, groups and faults of a script. */
export function scripted(plan: ClusterPlan, { busyMs, clients, groups, faults }: RunScript): ClusterPlan {
  const kept = plan.faults.filter(({ number, atMs }) => faults.includes(number) && atMs < busyMs);
  return { ...plan, busyMs, clients, groups, faults: kept };
}

/** Writes a script as one word. */
export function scriptText({ busyMs, clients, groups, faults }: RunScript): string {
  return `b${busyMs}c${clients}g${groups}f${rangesOf(faults)}`;
}

/** Parses the output of `scriptText`. @throws {RangeError} if the text is invalid. */
export function readScript(text: string): RunScript {
  const found = /^b(\d+)c(\d+)g(\d+)f((?:\d+(?:-\d+)?(?:,\d+(?:-\d+)?)*)?)$/.exec(text);
  if (!found) throw new RangeError(`"${text}" is not a valid run script. Example: b2400c2g1f0-3,7`);
  const [, busyMs, clients, groups, faults = ""] = found;
  return { busyMs: Number(busyMs), clients: Number(clients), groups: Number(groups), faults: numbersIn(faults) };
}

/** Variants of `script` with fewer faults, groups or clients, or less time. Of each kind, the shortest comes first. */
export function* shorterScripts(script: RunScript): Generator<RunScript> {
  const { busyMs, clients, groups, faults } = script;
  for (const fewer of withoutParts(faults)) yield { ...script, faults: fewer };
  if (groups > 1) yield { ...script, groups: groups - 1 };
  for (const fewer of new Set([clients >> 1, clients - 1]))
    if (fewer >= 0 && fewer < clients) yield { ...script, clients: fewer };
  for (const shorter of [busyMs >> 1, busyMs - (busyMs >> 2), busyMs - (busyMs >> 4)]) {
    if (shorter >= 50 && shorter < busyMs) yield { ...script, busyMs: shorter };
  }
}
