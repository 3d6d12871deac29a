/**
 * The script of a gossip run: the number of nodes, and the faults of the seed that occur. It is written as one word, such as `n5t0-3,6`,
 * so that a command can repeat the run.
 * - Faults and network share one random source, so later faults may change if an earlier one is left out.
 * @module
 */
import { numbersIn, rangesOf } from "./number-ranges.ts";
import { withoutParts } from "./shrink.ts";

export interface GossipScript {
  readonly nodes: number;
  /** Numbers of the faults, in the order in which the seed draws them. */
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

/** Slightly shorter scripts. Those that leave out most come first. */
export function* shorterScripts(script: GossipScript): Generator<GossipScript> {
  const { nodes, faults } = script;
  for (const fewer of withoutParts(faults)) yield { ...script, faults: fewer };
  for (const fewer of new Set([nodes >> 1, nodes - 1])) if (fewer >= 2) yield { ...script, nodes: fewer };
}
