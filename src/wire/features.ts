/**
 * The features that older nodes lack. Each node reports the features of its version, and a cluster first uses one when
 * all its nodes support it (`routing/first-use.ts`). From then on the catalogue lists the feature in
 * `Catalogue.needs`, so an older node stops instead of misreading the data.
 *
 * A row of `streamSettings` or `controlKinds` introduces a feature just by naming it. Rows may share a name, but never
 * with a feature that is released: that release would claim to support the new row. docs/reference/upgrades.md lists
 * the names.
 *
 * A *level* is a feature that stands for all features of a release. Once the catalogue lists it, no older node can take
 * part, so the gate asks no node about these features. Each is still off until its own first use.
 * @module
 */

import { present } from "../base/assert.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { isPerStream, type Quota } from "../model/quota.ts";
import { settingRows, streamSettings } from "../model/stream-settings.ts";
import { controlKinds } from "./control-kinds.ts";

/** Features whose first use is a change of the catalogue that an older node can't read, so it needs no other record. */
const catalogueContents = ["policy", "tokens"] as const;

/**
 * Features that an older node would get wrong without noticing. A `featureUsed` change records their first use.
 * - `view`: it would ignore a whole policy with this operation, blocks included.
 * - `user_rules`: the same, for a rule with a variable, an option or the operation `contribute`.
 * - `route_setters`: it would drop the setter of a dead-letter route, and the route would never stop.
 * - `token_signers`: it would drop the signers of an access token, and the token would outlive the trust in them.
 * - `scopes`: it would drop the scope of the JWT that has created a token, a subscription or a dead-letter route.
 * - `key_backlogs`: it would drop the backlogs of a consumer group, and never deliver their records.
 * - `forks`: it would serve a fork whose copy is not complete.
 * - `push`: it would send nothing for subscriptions, deliver delayed records early, and drop those that were set aside.
 * - `push_closes`: it would send a subscription's records instead of its closes.
 * - `push_counts`: it would ignore and drop a subscription's `count_unavailable`.
 * - `pull`: it would take a subscription for workers for a webhook without an endpoint, and drop its `pull`.
 * - `many_streams`: it would find no streams in a compact checkpoint, and would keep waking dormant groups.
 * - `packed_streams`: it would find no streams in a checkpoint whose entries follow in pages, and no packed log.
 * - `quotas`: it would drop the quotas at its next checkpoint, and enforce none.
 * - `stream_quotas`: it would misread a quota that ends with `{name}`, and let streams share its limits.
 * - `close_reasons`: it would report every close as done, and drop the reason at its next checkpoint.
 * - `branches`: it would drop the branches of streams, and apply a retention that is paused.
 * - `start_offsets`: as the catalogue's leader, it would begin a new stream at offset 0.
 */
const namedFeatures = [
  "view",
  "user_rules",
  "route_setters",
  "token_signers",
  "scopes",
  "key_backlogs",
  "forks",
  "push",
  "push_closes",
  "push_counts",
  "many_streams",
  "quotas",
  "close_reasons",
  "branches",
  "stream_quotas",
  "pull",
  "start_offsets",
  "packed_streams",
] as const;

/**
 * Features that leave nothing in the data folder that an older node can't read. They are used only while all nodes
 * support them.
 * - `event_digests`: the ids of Server-Sent Events have digests.
 * - `short_lived_streams`: `_meta` is trimmed.
 * - `unasked_votes`: the voters of a new stream send their votes in their first fetches.
 * - `creation_wishes`: the leader of `_meta` follows the `CreationWishes` of a forwarded creation.
 * - `uptime`: the leader of `_meta` records when the cluster has served.
 */
const transientFeatures = [
  "creation_wishes",
  "event_digests",
  "short_lived_streams",
  "unasked_votes",
  "uptime",
] as const;

export const firstLevel = "level_1";
export const secondLevel = "level_2";
/** The level of this version. A release with new features adds one. */
export const currentLevel = "level_3";
export type Level = typeof firstLevel | typeof secondLevel | typeof currentLevel;

/** The features that each level adds. A released list never changes: its nodes would be taken to support the addition. */
const levels = new Map<Level, readonly string[]>([
  [
    firstLevel,
    [
      "policy",
      "tokens",
      "view",
      "user_rules",
      "route_setters",
      "token_signers",
      "scopes",
      "key_backlogs",
      "forks",
      "push",
      "push_closes",
      "push_counts",
      "many_streams",
      "quotas",
      "close_reasons",
      "writer_timeouts",
      "archive",
      "lifecycle",
      "creation_wishes",
      "event_digests",
      "short_lived_streams",
      "unasked_votes",
      "snapshots",
    ],
  ],
  [secondLevel, ["branches", "stream_quotas"]],
  [currentLevel, ["uptime", "pull", "start_offsets", "packed_streams"]],
]);
/** Oldest first. A catalogue lists a level only after all earlier ones. */
export const supportedLevels = [...levels.keys()];

/** A level and all earlier ones. Empty if this version doesn't know the level. */
export function levelsUpTo(level: string | undefined): Level[] {
  return supportedLevels.filter((_, at) => supportedLevels.slice(at).some((later) => later === level));
}

/** The features that a node of a level's release can read. */
export function featuresUpTo(level: Level): string[] {
  return levelsUpTo(level).flatMap((one) => [one, ...(levels.get(one) ?? [])]);
}

/** A row of `streamSettings` or `controlKinds`. */
export type GatedRow = object & { readonly feature?: string | undefined };

/** Only this module creates such names, so code can't record a misspelled feature that no node could read. */
type RowFeature = string & { readonly namedByRow: true };

export type GatedFeature = (typeof namedFeatures)[number] | RowFeature | Level;
/** A feature that the catalogue lists once it was used. */
export type StoredFeature = (typeof catalogueContents)[number] | GatedFeature;
export type TransientFeature = (typeof transientFeatures)[number];
export type Feature = StoredFeature | TransientFeature;

const tableRows: readonly GatedRow[] = [...settingRows.map(({ setting }) => setting), ...Object.values(controlKinds)];

export const gatedFeatures: readonly GatedFeature[] = [
  ...new Set([...namedFeatures, ...(namedBy(tableRows) as RowFeature[])]),
  ...supportedLevels,
];
export const storedFeatures: readonly StoredFeature[] = [...catalogueContents, ...gatedFeatures];
/** The features that a node of this version reports in `HealthResponse.reads`. */
export const supportedFeatures: readonly Feature[] = [...storedFeatures, ...transientFeatures];

/** Closing, expiry, content types, writer sequences, and defaults for prefixes. */
export const lifecycle: GatedFeature = present(gatedFeature(controlKinds.final.feature), "a row names it");

export function featuresOfClose(reason: CloseReason | undefined): GatedFeature[] {
  if (reason === undefined) return [];
  return reason === "done" ? [lifecycle] : [lifecycle, "close_reasons"];
}

export function featuresOfQuota(quota: Quota): GatedFeature[] {
  const features: GatedFeature[] = isPerStream(quota) ? ["quotas", "stream_quotas"] : ["quotas"];
  return quota.maxLifetimeS > 0 ? [...features, lifecycle] : features;
}

export const writerTimeouts: GatedFeature = present(featuresOf([streamSettings.writerTimeoutS])[0], "a row names it");

/** Local retention, and the lists of archived pieces. */
export const archiveFeature: GatedFeature = present(featuresOf([controlKinds.archived])[0], "a row names it");

export const snapshotsFeature: GatedFeature = present(featuresOf([controlKinds.snapshot])[0], "a row names it");

/**
 * Must precede each write that an older node would misread. Records the first use of the feature, or rejects it unless
 * all nodes support the feature.
 * @param action Begins the error message.
 */
export type UseFeature = (feature: GatedFeature, action: string) => Promise<void>;

/** The features that gate these rows. */
export function featuresOf(rows: readonly GatedRow[]): GatedFeature[] {
  return namedBy(rows).map((name) => present(gatedFeature(name), "the feature of a row is known"));
}

/** Undefined if this version doesn't know the feature. */
export function gatedFeature(name: string): GatedFeature | undefined {
  return gatedFeatures.find((known) => known === name);
}

/** The parts of a catalogue that show which features were used. */
export interface FeatureUses {
  readonly policy?: object | undefined;
  readonly tokens?: object | undefined;
  readonly features: readonly GatedFeature[];
}

export function usedFeatures({ policy, tokens, features }: FeatureUses): StoredFeature[] {
  const contents = { policy, tokens };
  return [...catalogueContents.filter((name) => contents[name] !== undefined), ...features];
}

/** Whether the catalogue proves that all nodes support a feature, including those that are down. */
export function isGuaranteed(feature: Feature, uses: FeatureUses): boolean {
  const isInLevel = [...levels].some(([level, names]) => uses.features.includes(level) && names.includes(feature));
  return isInLevel || usedFeatures(uses).some((used) => used === feature);
}

function namedBy(rows: readonly GatedRow[]): string[] {
  return [...new Set(rows.flatMap(({ feature }) => feature ?? []))];
}
