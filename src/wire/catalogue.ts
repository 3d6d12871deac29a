/**
 * The cluster's catalogue of streams, as each checkpoint of `_meta` holds it. These types mirror `tailrace.storage.v1`,
 * with numbers instead of 64-bit integers. The changes between checkpoints are in `catalogue/change-kinds.ts`.
 * @module
 */

import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import type { Fork } from "../model/fork.ts";
import type { Lifetime } from "../model/lifetime.ts";
import type { Quota } from "../model/quota.ts";
import type { PrefixDefaults } from "../model/stream-settings.ts";
import type { Uptime } from "../model/uptime.ts";
import { decodeCompactStreams, encodeCompactStreams } from "./compact-streams.ts";
import { type GatedFeature, gatedFeatures, storedFeatures, usedFeatures } from "./features.ts";
import {
  type AccessPolicy,
  type AccessPolicySchema,
  type AccessToken,
  AccessTokenSchema,
  type Catalogue,
  CatalogueSchema,
  type ForkSchema,
  type LifetimeSchema,
  type SoleVoterSchema,
  type TokenCreator as StoredCreator,
  type Fork as StoredFork,
  type Lifetime as StoredLifetime,
  type SoleVoter as StoredSoleVoter,
  type StreamCreated,
  StreamCreatedSchema,
  type StreamEntry,
  StreamEntrySchema,
  type TokenCreatorSchema,
  type VotersChosen,
  type VotersChosenSchema,
} from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";
import { quotaIn, quotaMessage } from "./quota.ts";
import { givenSettings, settingsMessage } from "./settings.ts";
import { splitCreation } from "./split-creation.ts";
import { decodeBranches, encodeBranches } from "./stored-branches.ts";
import type { SoleVoter, StoredCreation, StoredStream } from "./stored-stream.ts";
import { fromUptime, toUptime } from "./uptime.ts";

export type { SoleVoter, StoredCreation, StoredStream };

/** The replication factor of a stream, if its entry tells it. Otherwise only the stream's log does. */
export function initialFactorOf({ creation, hasInitialFactor }: StoredStream): number | undefined {
  return hasInitialFactor ? splitCreation(creation).factor : undefined;
}

/** The entry of a stream whose replication factor may have changed. */
export function marked({ hasInitialFactor: _, ...stream }: StoredStream): StoredStream {
  return stream;
}

/** State of `_meta`. */
export interface StoredCatalogue {
  /** 16 bytes. */
  readonly clusterId: Uint8Array;
  readonly streams: readonly StoredStream[];
  /** `streams` is empty, and the entries follow the checkpoint in pages. */
  readonly isPaged?: boolean;
  /** Nodes that an operator added to or removed from the cluster's voters. */
  readonly chosen: ChosenVoters;
  /** The level of the standalone node that created the catalogue. It doesn't rule out a downgrade. */
  readonly creatorLevel?: string;
  /** The features that a `featureUsed` change has named. */
  readonly features?: readonly GatedFeature[];
  /** Undefined until a policy is set. */
  readonly policy?: StoredPolicy | undefined;
  /** Undefined until the first token is created. */
  readonly tokens?: StoredTokens | undefined;
  readonly defaults?: PrefixDefaults | undefined;
  /** Sorted by prefix. */
  readonly quotas?: readonly Quota[] | undefined;
  /** The cluster's id at the first use of its archive. Undefined before that. */
  readonly archiveId?: Uint8Array | undefined;
  /** The claim that the first use has chosen (`archive/owner.ts`). */
  readonly archiveClaimId?: string | undefined;
  /** The index of the last recovery or rebuild of the catalogue. Each starts a survey of the archive. */
  readonly shortenedIndex?: number;
  /** Undefined until a stream ages, and after a checkpoint of an older leader. */
  readonly uptime?: Uptime | undefined;
}

/** All of the catalogue but its streams. Immutable: a change creates a new object. */
export interface CatalogueFacts extends Omit<StoredCatalogue, "streams" | "isPaged"> {
  readonly features: readonly GatedFeature[];
  readonly defaults: PrefixDefaults;
  readonly quotas: readonly Quota[];
}

export function catalogueFacts({
  streams: _,
  isPaged: _isPaged,
  features = [],
  defaults = new Map(),
  quotas = [],
  ...facts
}: StoredCatalogue): CatalogueFacts {
  return { ...facts, features, defaults, quotas };
}

/** Access tokens by id. Immutable: a change creates a new map. */
export type StoredTokens = ReadonlyMap<string, StoredToken>;

/** An access token, without its secret. */
export interface StoredToken {
  readonly id: string;
  /** SHA-256 of the secret. */
  readonly secretHash: Uint8Array;
  /** The token allows at most these operations. */
  readonly operations: readonly string[];
  /** Patterns of stream names. */
  readonly streams: readonly string[];
  readonly creator: TokenCreator;
  readonly createdMicros: number;
  /** The token is rejected from this time on. */
  readonly expiresMicros: number;
}

/** The creator of a token, as identified by its credential. */
export interface TokenCreator {
  readonly name: string;
  readonly roles: readonly string[];
  readonly isAdministrator: boolean;
  /** Serial number of the certificate. Absent for other credentials. */
  readonly serialNumber?: string;
  /** Fingerprints of the keys that vouch for the credential. Absent if they were not recorded. */
  readonly signers?: readonly string[];
  /** The scope of a JWT. Absent if it had none. */
  readonly scope?: readonly Pick<StoredToken, "operations" | "streams">[];
  /** The claims of a JWT that the policy named. Absent if there are none. */
  readonly claims?: Readonly<Record<string, string>>;
}

/** The access policy as JSON. `_meta` stores it without parsing it. */
export interface StoredPolicy {
  /** 1 for the first policy, and incremented with each change. */
  readonly version: number;
  readonly text: string;
}

/**
 * The nodes that an operator added to or removed from the voters. These choices override the target number of
 * voters.
 */
export interface ChosenVoters {
  readonly added: readonly string[];
  readonly removed: readonly string[];
  /** The known disks that recoveries have given up, each as `NODE/DISK`. Before epochs, only this list kept them out. */
  readonly lostDisks: readonly string[];
  /** The removed nodes whose disks a recovery has excluded. With an empty folder, each counts as a new node. */
  readonly excluded?: readonly string[];
  /** The observers that neither an operator has removed nor a recovery has excluded (`placement/known-observers.ts`). */
  readonly observers?: readonly string[];
}

/** The nodes that only an operator can make voters again. */
export function barredNodes({ removed, excluded = [] }: ChosenVoters): string[] {
  return removed.filter((node) => !excluded.includes(node));
}

export const noneChosen: ChosenVoters = { added: [], removed: [], lostDisks: [] };

/** The nodes that hold a stream, the preferred leader first. */
export interface Placement {
  readonly id: number;
  readonly nodes: readonly string[];
  /** If absent, the stream keeps its previous `soleVoter`. */
  readonly soleVoter?: SoleVoter;
}

/** Branches may fill a catalogue up to this size. The rest of its batch of 8 MiB is for their bitmaps and the log's state. */
const withBranchesMaxBytes = 8_200_000;

/** The catalogue as a part of a checkpoint. */
export function encodeCatalogue({
  clusterId,
  features = [],
  streams,
  isPaged = false,
  chosen,
  policy,
  tokens,
  defaults = new Map(),
  quotas,
  archiveId,
  archiveClaimId = "",
  shortenedIndex = 0,
  creatorLevel = "",
  uptime,
}: StoredCatalogue): Catalogue {
  const isUsed = (feature: GatedFeature) => features.includes(feature);
  const needs = usedFeatures({ policy, tokens, features: gatedFeatures.filter(isUsed) });
  const isNoneChosen = Object.values(chosen).every((list) => list.length === 0);
  // rule compact-needs-the-gate: an older node would find no streams in the checkpoint, and remove their logs
  const isCompact = features.includes("many_streams");
  const message = create(CatalogueSchema, {
    clusterId,
    ...(archiveId && { archiveId }),
    archiveClaimId,
    shortenedIndex: fromPosition(shortenedIndex),
    needs,
    creatorLevel,
    paged: isPaged,
    uptime: uptime && toUptime(uptime),
    policy: policy && toPolicy(policy),
    tokens: [...(tokens?.values() ?? [])].map(toToken),
    defaults: [...defaults].map(([prefix, settings]) => ({ prefix, settings: settingsMessage(settings) })),
    quotas: quotas?.map(quotaMessage) ?? [],
    chosen: isNoneChosen ? undefined : toChosen(chosen),
    ...(isCompact ? { compactStreams: encodeCompactStreams(streams) } : { streams: streams.map(toEntry) }),
  });
  if (streams.some(({ branches }) => branches))
    message.branches = encodeBranches(streams, withBranchesMaxBytes - toBinary(CatalogueSchema, message).length);
  return message;
}

export function toEntry(stream: StoredStream): StreamEntry {
  return create(StreamEntrySchema, {
    id: fromPosition(stream.id),
    createdUs: fromPosition(stream.createdMicros),
    creation: toCreated({ creation: stream.creation, nodes: [] }),
    nodeIds: [...stream.nodes],
    deleting: stream.isDeleting,
    soleVoter: stream.soleVoter && toSoleVoter(stream.soleVoter),
    lifetime: stream.lifetime && toLifetime(stream.lifetime),
    fork: stream.fork && toFork(stream.fork),
  });
}

/** The catalogue of a checkpoint. Undefined if it needs a newer version. */
export function decodeCatalogue(catalogue: Catalogue): StoredCatalogue | undefined {
  const { clusterId, streams, compactStreams, chosen, policy, tokens, needs } = catalogue;
  if (!needs.every((need) => storedFeatures.some((known) => known === need))) return undefined;
  const features = gatedFeatures.filter((feature) => needs.includes(feature));
  const defaults = new Map(catalogue.defaults.map(({ prefix, settings }) => [prefix, givenSettings(settings)]));
  const entries = compactStreams ? decodeCompactStreams(compactStreams) : streams.map(fromEntry);
  return {
    // A copy, because a view would retain the whole read buffer.
    clusterId: new Uint8Array(clusterId),
    ...(catalogue.creatorLevel === "" ? {} : { creatorLevel: catalogue.creatorLevel }),
    ...(features.length === 0 ? {} : { features }),
    ...(policy === undefined ? {} : { policy: fromPolicy(policy) }),
    ...(needs.includes("tokens") ? { tokens: new Map(tokens.map((token) => [token.id, fromToken(token)])) } : {}),
    ...(catalogue.quotas.length > 0 && { quotas: catalogue.quotas.map(quotaIn) }),
    ...(defaults.size === 0 ? {} : { defaults }),
    ...(catalogue.archiveId.length === 0 ? {} : { archiveId: new Uint8Array(catalogue.archiveId) }),
    ...(catalogue.archiveClaimId === "" ? {} : { archiveClaimId: catalogue.archiveClaimId }),
    ...(catalogue.shortenedIndex > 0n && { shortenedIndex: toPosition(catalogue.shortenedIndex, "shortened_index") }),
    ...(catalogue.uptime && { uptime: fromUptime(catalogue.uptime) }),
    ...(catalogue.paged && { isPaged: true }),
    chosen: chosen ? fromChosen(chosen) : noneChosen,
    streams: catalogue.branches ? decodeBranches(entries, catalogue.branches) : entries,
  };
}

function fromEntry({
  id,
  createdUs,
  creation,
  nodeIds,
  deleting,
  soleVoter,
  lifetime,
  fork,
}: StreamEntry): StoredStream {
  return {
    id: toPosition(id, "streams.id"),
    createdMicros: toPosition(createdUs, "streams.created_us"),
    creation: fromCreated(creation ?? create(StreamCreatedSchema)),
    nodes: nodeIds,
    isDeleting: deleting,
    ...fromSoleVoter(soleVoter),
    ...fromLifetime(lifetime),
    ...(fork && { fork: fromFork(fork) }),
  };
}

export function toCreated({
  creation,
  nodes,
  lifetime,
  fork,
}: Pick<StoredStream, "creation" | "nodes" | "lifetime" | "fork">): StreamCreated {
  return create(StreamCreatedSchema, {
    name: creation.name,
    startOffset: fromPosition(creation.startOffset),
    checkpoint: creation.checkpoint,
    nodeIds: [...nodes],
    lifetime: lifetime && toLifetime(lifetime),
    fork: fork && toFork(fork),
  });
}

export function fromCreated({ name, startOffset, checkpoint }: StreamCreated): StoredCreation {
  const offset = toPosition(startOffset, "stream_created.start_offset");
  // A copy, because a view would retain the whole read buffer.
  return { name, startOffset: offset, checkpoint: new Uint8Array(checkpoint) };
}

export function toLifetime(lifetime: Lifetime): MessageInitShape<typeof LifetimeSchema> {
  return {
    expiresAtUs: fromPosition(lifetime.expiresAtMicros),
    idleTtlS: fromPosition(lifetime.idleTtlS),
    renewedUs: fromPosition(lifetime.renewedMicros),
    expired: lifetime.hasExpired,
  };
}

export function fromLifetime(stored: StoredLifetime | undefined): { lifetime?: Lifetime } {
  if (stored === undefined) return {};
  const lifetime = {
    expiresAtMicros: toPosition(stored.expiresAtUs, "lifetime.expires_at_us"),
    idleTtlS: toPosition(stored.idleTtlS, "lifetime.idle_ttl_s"),
    renewedMicros: toPosition(stored.renewedUs, "lifetime.renewed_us"),
    hasExpired: stored.expired,
  };
  return { lifetime };
}

export function toFork(fork: Fork): MessageInitShape<typeof ForkSchema> {
  return {
    ancestors: [...fork.ancestors],
    sourceId: fromPosition(fork.sourceId),
    startOffset: fromPosition(fork.startOffset),
    endOffset: fromPosition(fork.endOffset),
    partialBytes: fork.partialBytes,
    atEnd: fork.isAtEnd,
    draft: fork.isDraft,
  };
}

export function fromFork(stored: StoredFork): Fork {
  return {
    ancestors: stored.ancestors,
    sourceId: toPosition(stored.sourceId, "fork.source_id"),
    startOffset: toPosition(stored.startOffset, "fork.start_offset"),
    endOffset: toPosition(stored.endOffset, "fork.end_offset"),
    partialBytes: stored.partialBytes,
    isAtEnd: stored.atEnd,
    isDraft: stored.draft,
  };
}

export function toSoleVoter({ replica, endIndex, number }: SoleVoter): MessageInitShape<typeof SoleVoterSchema> {
  return { replica, endIndex: fromPosition(endIndex), number: fromPosition(number) };
}

export function fromSoleVoter(stored: StoredSoleVoter | undefined): { soleVoter?: SoleVoter } {
  if (stored === undefined) return {};
  const endIndex = toPosition(stored.endIndex, "sole_voter.end_index");
  return { soleVoter: { replica: stored.replica, endIndex, number: toPosition(stored.number, "sole_voter.number") } };
}

export function toPolicy({ version, text }: StoredPolicy): MessageInitShape<typeof AccessPolicySchema> {
  return { version: fromPosition(version), text };
}

export function fromPolicy({ version, text }: AccessPolicy): StoredPolicy {
  return { version: toPosition(version, "policy.version"), text };
}

/** Size of a token in a checkpoint. */
export function tokenBytes(token: StoredToken): number {
  return toBinary(AccessTokenSchema, toToken(token)).length;
}

export function toToken({ id, secretHash, operations, streams, creator, ...times }: StoredToken): AccessToken {
  return create(AccessTokenSchema, {
    id,
    secretHash,
    operations: [...operations],
    streams: [...streams],
    creator: toCreator(creator),
    createdUs: fromPosition(times.createdMicros),
    expiresUs: fromPosition(times.expiresMicros),
  });
}

export function fromToken({
  id,
  secretHash,
  operations,
  streams,
  creator,
  createdUs,
  expiresUs,
}: AccessToken): StoredToken {
  return {
    id,
    secretHash: secretHash.slice(),
    operations,
    streams,
    creator: fromCreator(creator),
    createdMicros: toPosition(createdUs, "tokens.created_us"),
    expiresMicros: toPosition(expiresUs, "tokens.expires_us"),
  };
}

export function toCreator(creator: TokenCreator): MessageInitShape<typeof TokenCreatorSchema> {
  const { name, roles, isAdministrator: administrator, serialNumber = "", signers = [] } = creator;
  const entries = creator.scope?.map(({ operations, streams }) => ({
    operations: [...operations],
    streams: [...streams],
  }));
  const claims = Object.entries(creator.claims ?? {}).map(([name, value]) => ({
    name,
    valueJson: JSON.stringify(value),
  }));
  return {
    name,
    roles: [...roles],
    administrator,
    serialNumber,
    signers: [...signers],
    scope: entries && { entries },
    claims,
  };
}

export function fromCreator(creator: StoredCreator | undefined): TokenCreator {
  const {
    name = "",
    roles = [],
    administrator: isAdministrator = false,
    serialNumber = "",
    signers = [],
    scope,
    claims = [],
  } = creator ?? {};
  return {
    name,
    roles,
    isAdministrator,
    ...(serialNumber === "" ? {} : { serialNumber }),
    ...(signers.length === 0 ? {} : { signers }),
    ...(scope && { scope: scope.entries.map(({ operations, streams }) => ({ operations, streams })) }),
    ...(claims.length > 0 && {
      claims: Object.fromEntries(claims.map((claim) => [claim.name, String(JSON.parse(claim.valueJson))])),
    }),
  };
}

export function toChosen(chosen: ChosenVoters): MessageInitShape<typeof VotersChosenSchema> {
  const { added, removed, lostDisks, excluded = [], observers = [] } = chosen;
  return {
    addedNodeIds: [...added],
    removedNodeIds: [...removed],
    lostDisks: [...lostDisks],
    excludedNodeIds: [...excluded],
    observerNodeIds: [...observers],
  };
}

export function fromChosen(message: VotersChosen): ChosenVoters {
  const { addedNodeIds: added, removedNodeIds: removed, lostDisks } = message;
  return chosenOf({ added, removed, lostDisks, excluded: message.excludedNodeIds, observers: message.observerNodeIds });
}

/** A copy without other fields, and without optional lists that are empty. */
export function chosenOf({ added, removed, lostDisks, excluded = [], observers = [] }: ChosenVoters): ChosenVoters {
  return {
    added,
    removed,
    lostDisks,
    ...(excluded.length > 0 && { excluded }),
    ...(observers.length > 0 && { observers }),
  };
}
