/**
 * The interface of the simulators. `campaign.ts` runs any of them. A *script* lists the parts of a run, such as
 * its steps or faults. Shrinking omits parts from the script of a failed run, as long as the run still fails.
 * @module
 */
import type { Tally } from "../storage/disk.ts";

/** Runs one part of tailrace in virtual time. The same seed and options give the same run. */
export interface Simulation<Script, Profile extends string = string> {
  readonly name: SimulationName;
  /** The fault profiles. Each makes some faults more frequent. */
  readonly profiles: readonly Profile[];
  /** Whether the number of nodes is configurable. */
  readonly hasNodes: boolean;
  run(seed: number, options: SimulationOptions<Script, Profile>): Promise<SimulationReport<Script>>;
  /** Slightly shorter variants of `script`, for shrinking a failed run. The variants that omit the most come first. */
  shorter(script: Script): Iterable<Script>;
  /** Writes a script as one word, for the command that repeats the run. */
  scriptText(script: Script): string;
  /** @throws {RangeError} if the text is not a valid script. */
  readScript(text: string): Script;
  /** Events that must occur within thousands of runs. If one doesn't, the runs don't test what they should. */
  readonly expectedEvents: readonly string[];
}

/** The simulators, by what they simulate. */
export const simulationNames = ["node", "log", "cluster", "catalogue", "lifecycle", "archive", "gossip"] as const;

export type SimulationName = (typeof simulationNames)[number];

/** The options of a run. By default, the seed determines the whole run. */
export interface SimulationOptions<Script, Profile extends string = string> {
  readonly nodes?: number | undefined;
  readonly profile?: Profile | undefined;
  /** The script to run, usually the result of shrinking a failed run. */
  readonly script?: Script | undefined;
  /** Receives every event as a line. */
  readonly trace?: ((line: string) => void) | undefined;
}

export interface SimulationReport<Script> {
  readonly seed: number;
  /** The script that the run followed. */
  readonly script: Script;
  /** Why the run failed, or `undefined` if it passed. */
  readonly failure: Error | undefined;
  /** How often each event occurred. */
  readonly tally: Tally;
}

/** @throws {RangeError} if the simulator has no such profile. */
export function profileNamed<Profile extends string>(
  { name: simulation, profiles }: Pick<Simulation<never, Profile>, "name" | "profiles">,
  name: string,
): Profile {
  const found = profiles.find((known) => known === name);
  if (found !== undefined) return found;
  const choice = profiles.length === 0 ? "It has none." : `Choose from: ${profiles.join(", ")}.`;
  throw new RangeError(`The ${simulation} simulator has no profile "${name}". ${choice}`);
}
