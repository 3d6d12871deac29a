/**
 * Whether the previous release can use a catalogue. docs/reference/upgrades.md lists the same features, and
 * test/cluster/upgrades/back.test.ts tests each of them with that release.
 * @module
 */
import type { ChosenVoters } from "./catalogue.ts";
import { type FeatureUses, type StoredFeature, usedFeatures } from "./features.ts";

const previousRelease = "0.1.0";

/** Whether nodes can go back to the previous release with their data folders. */
export interface Downgrade {
  readonly version: string;
  /** The features in use that prevent a downgrade. Empty if a downgrade is possible. */
  readonly blockedBy: readonly DowngradeBlocker[];
}

export type DowngradeBlocker = StoredFeature | "recover";

/** The parts of a catalogue that the previous release doesn't know. */
export interface NewerContents extends FeatureUses {
  readonly chosen: ChosenVoters;
}

export function downgradeOf({ policy, tokens, chosen, features }: NewerContents): Downgrade {
  const blockedBy: DowngradeBlocker[] = usedFeatures({ policy, tokens, features: [] });
  // The previous release can start with a catalogue that has `lostDisks`, but ignores that field, so it would let the
  // lost disks rejoin.
  if (chosen.lostDisks.length > 0) blockedBy.push("recover");
  return { version: previousRelease, blockedBy: [...blockedBy, ...features] };
}
