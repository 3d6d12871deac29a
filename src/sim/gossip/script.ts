/**
 * The script of a gossip run: the number of nodes, and which of the seed's faults are injected. A script is written as
 * one word, such as `n5t0-3,6`, so that a command can repeat the run.
 * - The faults and the network share one random generator, so omitting a fault may change the later faults.
 * @module
 */
import { numbersIn, rangesOf } from "../common/number-ranges.ts";
import { withoutParts } from "../runner/shrink.ts";

export interface GossipScript {
  readonly nodes: number;
  /** The faults to inject. Faults are numbered from 0, in the order in which the seed generates them. */
  readonly faults: readonly number[];
}

/** Writes a script as one word. */
export function scriptText({ nodes, faults }: GossipScript): string {
  return `n${nodes}t${rangesOf(faults)}`;
}

/** Parses the output of `scriptText`. @throws {RangeError} if the text is invalid. */
export function readScript(text: string): GossipScript {
  const found = /^n([1-9]\d*)t((?:\d+(?:-\d+)?(?:,\d+(?:-\d+)?)*)?)$/.exec(text);
  if (!found) throw new RangeError(`"${text}" is not a valid run script. Example: n5t0-3,6`);
  const [, nodes, faults = ""] = found;
  return { nodes: Number(nodes), faults: numbersIn(faults) };
}

/** Slightly shorter variants of `script`. The variants that omit the most come first. */
export function* shorterScripts(script: GossipScript): Generator<GossipScript> {
  const { nodes, faults } = script;
  for (const fewer of withoutParts(faults)) yield { ...script, faults: fewer };
  for (const fewer of new Set([nodes >> 1, nodes - 1])) if (fewer >= 2) yield { ...script, nodes: fewer };
}
