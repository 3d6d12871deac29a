/**
 * Every kind of change of the catalogue, one row each. Nodes, routing and the offline tools all work from this table.
 *
 * A new kind needs a field of `MetaChange` in storage.proto and a row here. If it sets a new fact, add that to the
 * checkpoint in `wire/catalogue.ts`.
 * @module
 */

import { featuresOfPolicy } from "../access/policy.ts";
import { type Branch, noBranches, withBranch } from "../model/branch.ts";
import { limitExceeded, TailraceError } from "../model/errors.ts";
import { type Lifetime, renewed } from "../model/lifetime.ts";
import { type Quota, quotaPattern, quotasMax, withQuota } from "../model/quota.ts";
import { consumersName } from "../model/stream-name.ts";
import { type StreamSettings, settingsInUse, withPrefix } from "../model/stream-settings.ts";
import { withLateOutage, withMove, withSpans } from "../model/uptime.ts";
import {
  type ChosenVoters,
  chosenOf,
  fromChosen,
  fromCreated,
  fromFork,
  fromLifetime,
  fromPolicy,
  fromSoleVoter,
  fromToken,
  marked,
  noneChosen,
  type Placement,
  type StoredPolicy,
  type StoredStream,
  type StoredToken,
  toChosen,
  toCreated,
  toLifetime,
  toPolicy,
  toSoleVoter,
  toToken,
} from "../wire/catalogue.ts";
import { fromPage, toPage } from "../wire/catalogue-page.ts";
import {
  archiveFeature,
  featuresOf,
  featuresOfQuota,
  type GatedFeature,
  gatedFeature,
  lifecycle,
} from "../wire/features.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { quotaIn, quotaMessage } from "../wire/quota.ts";
import { givenSettings, settingsMessage } from "../wire/settings.ts";
import { fromServed, type ServedReport, toServed } from "../wire/uptime.ts";
import { changeKind } from "./change-kind.ts";
import { catalogueMaxBytes } from "./entries.ts";
import { checkRoomFor } from "./prefix-defaults.ts";
import { checkTokenLimits, checkUsersTokens, creatingToken, noSuchToken } from "./token-limits.ts";

/** The records that a deleted stream has had. */
export interface DeletedExtent {
  readonly name: string;
  readonly createdMicros: number;
  readonly startOffset: number;
  readonly endOffset: number;
  /** Absent if unknown. */
  readonly closed?: boolean;
}

/** A stream whose deadline has passed. It expires only if `renewedMicros` is still the time of its last renewal. */
export interface ExpiredStream {
  readonly id: number;
  readonly renewedMicros: number;
}

interface OfStream {
  readonly id: number;
}

/** Maximum number of streams in one `branched` or `retentionResumed` change. */
export const streamsPerChangeMax = 2_000;

const settingPolicy = "Cannot set the access policy";
const settingQuota = (quota: Quota) => `Cannot set the quota of "${quotaPattern(quota)}"`;

export const changeKinds = {
  created: changeKind({
    field: "streamCreated",
    toMessage: toCreated,
    fromMessage: (message) => ({
      creation: fromCreated(message),
      nodes: message.nodeIds,
      ...fromLifetime(message.lifetime),
      ...(message.fork && { fork: fromFork(message.fork) }),
    }),
    apply({ creation, nodes, lifetime, fork }, { facts, entries, index, micros }): undefined {
      // Around a leader change, a name can be created twice.
      if (entries.hasName(creation.name)) return;
      entries.put({
        id: index,
        createdMicros: micros,
        creation,
        nodes,
        isDeleting: false,
        ...(lifetime && { lifetime }),
        ...(facts.features.includes("many_streams") && { hasInitialFactor: true as const }),
        ...(fork && { fork }),
      });
    },
    features: ({ fork }) => (fork ? ["forks"] : []),
  }),

  deleting: changeKind({
    field: "streamDeleting",
    toMessage: ({ id }: OfStream) => ({ id: fromPosition(id) }),
    fromMessage: ({ id }) => ({ id: toPosition(id, "stream_deleting.id") }),
    apply({ id }, { entries }): undefined {
      const stream = entries.get(id);
      if (stream) entries.put({ ...stream, isDeleting: true });
    },
    isAcceptedWhenFull: true,
  }),

  deleted: changeKind({
    field: "streamDeleted",
    toMessage: ({ id, extent }: OfStream & { readonly extent?: DeletedExtent }) => ({
      id: fromPosition(id),
      name: extent?.name ?? "",
      createdUs: fromPosition(extent?.createdMicros ?? 0),
      startOffset: fromPosition(extent?.startOffset ?? 0),
      endOffset: fromPosition(extent?.endOffset ?? 0),
      ...(extent?.closed !== undefined && { closed: extent.closed }),
    }),
    fromMessage({ id, name, createdUs, startOffset, endOffset, closed }) {
      const extent = {
        name,
        createdMicros: toPosition(createdUs, "stream_deleted.created_us"),
        startOffset: toPosition(startOffset, "stream_deleted.start_offset"),
        endOffset: toPosition(endOffset, "stream_deleted.end_offset"),
        ...(closed !== undefined && { closed }),
      };
      return { id: toPosition(id, "stream_deleted.id"), ...(name && { extent }) };
    },
    apply({ id }, { entries }): undefined {
      entries.remove(id);
    },
    isAcceptedWhenFull: true,
  }),

  renewed: changeKind({
    field: "streamsRenewed",
    toMessage: ({ ids, nowMicros }: { readonly ids: readonly number[]; readonly nowMicros: number }) => ({
      ids: ids.map(fromPosition),
      renewedUs: fromPosition(nowMicros),
    }),
    fromMessage: ({ ids, renewedUs }) => ({
      ids: ids.map((id) => toPosition(id, "streams_renewed.ids")),
      nowMicros: toPosition(renewedUs, "streams_renewed.renewed_us"),
    }),
    apply({ ids, nowMicros }, { entries }): undefined {
      for (const id of new Set(ids)) {
        const stream = entries.get(id);
        if (!stream?.lifetime?.idleTtlS || stream.isDeleting) continue;
        entries.put({ ...stream, lifetime: renewed(stream.lifetime, nowMicros) });
      }
    },
    salvage: {
      entry(stream) {
        // rule restore-renews: the last renewal may be long ago, and the stream would expire at once
        return stream.lifetime ? { ...stream, lifetime: renewed(stream.lifetime, 0) } : stream;
      },
    },
  }),

  expired: changeKind({
    field: "streamsExpired",
    toMessage: ({ streams }: { readonly streams: readonly ExpiredStream[] }) => ({
      ids: streams.map(({ id }) => fromPosition(id)),
      renewedUs: streams.map(({ renewedMicros }) => fromPosition(renewedMicros)),
    }),
    fromMessage: ({ ids, renewedUs }) => ({
      streams: ids.map((id, at) => ({
        id: toPosition(id, "streams_expired.ids"),
        renewedMicros: toPosition(renewedUs[at] ?? 0n, "streams_expired.renewed_us"),
      })),
    }),
    apply({ streams }, { entries }): undefined {
      for (const { id, renewedMicros } of streams) {
        const stream = entries.get(id);
        if (stream?.lifetime === undefined || stream.isDeleting || stream.isRetentionPaused) continue;
        // rule renewal-voids-expiry: the leader decided without knowing of a renewal that was committed first
        if (stream.lifetime.renewedMicros !== renewedMicros) continue;
        entries.put({ ...stream, isDeleting: true, lifetime: { ...stream.lifetime, hasExpired: true } });
      }
    },
    isAcceptedWhenFull: true,
    // A lost renewal may have voided the expiry.
    salvage: { afterGap: () => undefined },
  }),

  forkCompleted: changeKind({
    field: "forkCompleted",
    toMessage: ({ id, lifetime }: OfStream & { readonly lifetime?: Lifetime }) => ({
      id: fromPosition(id),
      lifetime: lifetime && toLifetime(lifetime),
    }),
    fromMessage: ({ id, lifetime }) => ({ id: toPosition(id, "fork_completed.id"), ...fromLifetime(lifetime) }),
    apply({ id, lifetime }, { entries }): undefined {
      const draft = entries.get(id);
      if (!draft?.fork?.isDraft || draft.lifetime === undefined || draft.isDeleting) return;
      const { lifetime: ofDraft, ...lasting } = draft;
      // The completion counts as a renewal, so that an expiry that was decided for the draft can't delete the fork.
      const own = lifetime && { ...lifetime, renewedMicros: renewed(ofDraft, lifetime.renewedMicros).renewedMicros };
      entries.put({ ...lasting, fork: { ...draft.fork, isDraft: false }, ...(own && { lifetime: own }) });
    },
    features: () => ["forks"],
  }),

  forkAbandoned: changeKind({
    field: "forkAbandoned",
    toMessage: ({ id }: OfStream) => fromPosition(id),
    fromMessage: (id) => ({ id: toPosition(id, "fork_abandoned") }),
    apply({ id }, { entries }): undefined {
      const draft = entries.get(id);
      if (!draft?.fork?.isDraft || draft.lifetime === undefined || draft.isDeleting) return;
      entries.put({ ...draft, isDeleting: true, lifetime: { ...draft.lifetime, hasExpired: true } });
    },
    features: () => ["forks"],
    isAcceptedWhenFull: true,
    // A lost completion may have come first.
    salvage: { afterGap: () => undefined },
  }),

  placed: changeKind({
    field: "streamsPlaced",
    toMessage: ({ placements }: { readonly placements: readonly Placement[] }) => ({
      placements: placements.map(({ id, nodes, soleVoter }) => ({
        id: fromPosition(id),
        nodeIds: [...nodes],
        soleVoter: soleVoter && toSoleVoter(soleVoter),
      })),
    }),
    fromMessage: ({ placements }) => ({
      placements: placements.map(({ id, nodeIds, soleVoter }) => ({
        id: toPosition(id, "placements.id"),
        nodes: nodeIds,
        ...fromSoleVoter(soleVoter),
      })),
    }),
    apply({ placements }, { facts, entries, index }) {
      let { uptime } = facts;
      for (const { id, nodes, soleVoter } of placements) {
        const stream = entries.get(id);
        if (!stream) continue;
        uptime &&= withMove(uptime, { from: stream.nodes, to: nodes });
        // Of two concurrent recovery decisions, the first wins: two replicas must not both become the only voter.
        const isNext = soleVoter?.number === (stream.soleVoter?.number ?? 0) + 1;
        entries.put(isNext ? { ...stream, nodes, soleVoter } : { ...stream, nodes });
      }
      const isShortened = facts.archiveId && placements.some(({ soleVoter }) => soleVoter);
      if (!isShortened && uptime === facts.uptime) return undefined;
      return { ...(isShortened && { shortenedIndex: index }), ...(uptime && { uptime }) };
    },
    // A recovery decision is about the replicas that the old catalogue knew.
    salvage: { entry: ({ soleVoter: _, ...stream }) => stream },
  }),

  /** Needs no feature: only the decisions of a leader depend on it, so older nodes may ignore it. */
  served: changeKind({
    field: "streamsPlaced",
    hiddenIn: "served",
    toMessage: (_: ServedReport) => ({}),
    outerFields: (report) => ({ served: toServed(report) }),
    fromMessage: (_, { served }) => served && fromServed(served),
    apply({ spans, nowMicros, late }, { facts }) {
      const uptime = withSpans(facts.uptime, spans, nowMicros);
      return { uptime: uptime && late ? withLateOutage(uptime, late) : uptime };
    },
    request: { action: () => "Cannot record the cluster's uptime", delivery: "idempotent" },
  }),

  /** Precedes a loss of records. `ends` has the next offset of each stream after the loss, by its id. */
  branched: changeKind({
    field: "streamsBranched",
    toMessage: ({ ends }: { readonly ends: ReadonlyMap<number, number> }) => ({
      ids: [...ends.keys()].map(fromPosition),
      offsets: [...ends.values()].map(fromPosition),
    }),
    fromMessage: ({ ids, offsets }) => ({
      ends: new Map(
        ids.map((id, at) => [
          toPosition(id, "streams_branched.ids"),
          toPosition(offsets[at] ?? 0n, "streams_branched.offsets"),
        ]),
      ),
    }),
    apply({ ends }, { entries, micros }): undefined {
      for (const [id, offset] of ends) {
        const stream = entries.get(id);
        if (stream) entries.put(branched(stream, { offset, micros }));
      }
    },
    features: () => ["branches"],
    isAcceptedWhenFull: true,
  }),

  retentionResumed: changeKind({
    field: "retentionResumed",
    toMessage: ({ ids }: { readonly ids: readonly number[] }) => ({ ids: ids.map(fromPosition) }),
    fromMessage: ({ ids }) => ({ ids: ids.map((id) => toPosition(id, "retention_resumed.ids")) }),
    apply({ ids }, { entries }): undefined {
      for (const id of ids) {
        const paused = entries.get(id);
        if (!paused?.isRetentionPaused) continue;
        const { isRetentionPaused: _, ...stream } = paused;
        entries.put(stream.lifetime ? { ...stream, lifetime: renewed(stream.lifetime, 0) } : stream);
      }
    },
    features: () => ["branches"],
    // The pause may be the reason why the disk is full.
    isAcceptedWhenFull: true,
    // A retry could end the pause of a later loss.
    request: { action: () => "Cannot resume retention", delivery: "administration" },
  }),

  /** Announces a change of a stream's replication factor. */
  factorMarked: changeKind({
    field: "factorMarked",
    toMessage: ({ id }: OfStream) => fromPosition(id),
    fromMessage: (id) => ({ id: toPosition(id, "factor_marked") }),
    apply({ id }, { entries }): undefined {
      const stream = entries.get(id);
      if (!stream) return;
      entries.put(marked(stream));
      entries.pollFactor?.(id);
    },
    features: () => ["many_streams"],
    request: {
      action: ({ id }) => `Cannot change the replication factor of the stream with id ${id}`,
      delivery: "idempotent",
    },
    // The change that marked an entry may be lost, or newer than a backup's copy of the catalogue.
    salvage: { entry: marked },
  }),

  /** Continues a checkpoint: see `paging.ts`. */
  page: changeKind({
    field: "page",
    toMessage: toPage,
    fromMessage: fromPage,
    apply: () => undefined,
    features: () => ["many_streams", "packed_streams"],
    // Only a complete checkpoint lets `_meta` roll, and be trimmed.
    isAcceptedWhenFull: true,
  }),

  chosen: changeKind({
    field: "votersChosen",
    toMessage: (chosen: ChosenVoters) => toChosen(chosen),
    fromMessage: fromChosen,
    apply: (chosen) => ({ chosen: chosenOf(chosen) }),
    // A rebuilt catalogue has one voter.
    salvage: { resets: { chosen: noneChosen } },
  }),

  /** Empty settings remove the prefix. */
  defaultsSet: changeKind({
    field: "defaultsSet",
    toMessage: ({ prefix, settings }: { readonly prefix: string; readonly settings: Partial<StreamSettings> }) => ({
      prefix,
      settings: settingsMessage(settings),
    }),
    fromMessage: ({ prefix, settings }) => ({ prefix, settings: givenSettings(settings) }),
    apply: (change, { facts }) => ({ defaults: withPrefix(facts.defaults, change) }),
    features: ({ settings }) => [...new Set([...featuresOf(settingsInUse(settings)), lifecycle])],
    request: {
      action: ({ prefix }) => `Cannot set defaults for "${prefix}"`,
      // A retry could undo a change that another client made in between.
      delivery: "once",
      admit({ prefix, settings }, { facts, streamBytes }) {
        if (Object.keys(settings).length > 0) checkRoomFor(prefix, facts.defaults, streamBytes);
      },
    },
  }),

  /** A quota without limits is removed. */
  quotaSet: changeKind({
    field: "quotaSet",
    toMessage: ({ quota }: { readonly quota: Quota }) => quotaMessage(quota),
    fromMessage: (message) => ({ quota: quotaIn(message) }),
    apply: ({ quota }, { facts }) => ({ quotas: withQuota(facts.quotas, quota) }),
    features: ({ quota }) => featuresOfQuota(quota),
    // A full disk is a reason to set a quota.
    isAcceptedWhenFull: true,
    request: {
      action: ({ quota }) => settingQuota(quota),
      delivery: "once",
      admit({ quota }, { facts: { quotas }, pending, streamBytes }) {
        if (withQuota(quotas, quota).length <= quotas.length) return;
        const hint = "Remove quotas that you don't need. One with a variable, such as users/{sub}/, covers all users";
        if (quotas.length + pending.length >= quotasMax)
          throw limitExceeded(settingQuota(quota), { name: "quotas_max", value: quotasMax }, hint);
        if (streamBytes >= catalogueMaxBytes)
          throw limitExceeded(settingQuota(quota), { name: "catalogue_max_bytes", value: catalogueMaxBytes }, hint);
      },
    },
  }),

  featureUsed: changeKind({
    field: "featureUsed",
    toMessage: ({ feature }: { readonly feature: GatedFeature; readonly archiveClaimId?: string | undefined }) =>
      feature,
    outerFields: ({ archiveClaimId = "" }) => ({ archiveClaimId }),
    fromMessage(name, { archiveClaimId }) {
      const feature = gatedFeature(name);
      return feature && { feature, ...(archiveClaimId && { archiveClaimId }) };
    },
    apply({ feature, archiveClaimId }, { facts }) {
      const features = facts.features.includes(feature) ? facts.features : [...facts.features, feature];
      if (feature !== archiveFeature || facts.archiveId !== undefined) return { features };
      return { features, archiveId: new Uint8Array(facts.clusterId), ...(archiveClaimId && { archiveClaimId }) };
    },
    // It precedes changes that a full disk accepts.
    isAcceptedWhenFull: true,
    request: { action: ({ feature }) => `Cannot use the feature "${feature}"`, delivery: "administration" },
  }),

  policySet: changeKind({
    field: "policySet",
    toMessage: ({ policy }: { readonly policy: StoredPolicy }) => toPolicy(policy),
    fromMessage: (message) => ({ policy: fromPolicy(message) }),
    // Of two concurrent changes, the first wins, because the second was made without knowledge of the first.
    apply: ({ policy }, { facts }) => (policy.version === versionOf(facts.policy) + 1 ? { policy } : undefined),
    features: ({ policy }) => ["policy", ...featuresOfPolicy(policy.text)],
    isAcceptedWhenFull: true,
    request: {
      action: () => settingPolicy,
      delivery: "administration",
      admit({ policy }, { facts }) {
        if (policy.version !== versionOf(facts.policy) + 1) throw policyChanged(policy, facts.policy);
      },
      confirm({ policy }, { policy: current }) {
        if (current?.version !== policy.version || current.text !== policy.text) throw policyChanged(policy, current);
      },
      isVisible: ({ policy }, facts) => versionOf(facts.policy) >= policy.version,
    },
    // The versions in between may be lost.
    salvage: {
      afterGap: ({ policy }, { facts }) => (policy.version > versionOf(facts.policy) ? { policy } : undefined),
    },
  }),

  tokenCreated: changeKind({
    field: "tokenCreated",
    toMessage: ({ token }: { readonly token: StoredToken }) => toToken(token),
    fromMessage: (message) => ({ token: fromToken(message) }),
    apply({ token }, { facts }) {
      // All nodes must remove the same expired tokens. Compare with the new token's creation time, not the batch's
      // append time: append times never decrease, so one leader with a fast clock can leave them in the future.
      const valid = [...(facts.tokens ?? [])].filter(([, { expiresMicros }]) => expiresMicros > token.createdMicros);
      return { tokens: new Map(valid).set(token.id, token) };
    },
    features: ({ token }) => [
      ...(token.operations.includes("view") ? (["view"] as const) : []),
      ...(token.operations.includes("contribute") ? (["user_rules"] as const) : []),
      "tokens",
    ],
    request: {
      action: () => creatingToken,
      delivery: "administration",
      admit: ({ token }, { facts, pending, limits }) => {
        const stored = [...(facts.tokens?.values() ?? []), ...pending.map((other) => other.token)];
        checkTokenLimits(token, stored, limits);
        if (facts.features.includes("user_rules")) checkUsersTokens(token, stored, facts.policy);
      },
    },
    // A token's revocation may be lost, or newer than the backup.
    salvage: { resets: { tokens: undefined } },
  }),

  tokenRevoked: changeKind({
    field: "tokenRevoked",
    toMessage: ({ id }: { readonly id: string }) => id,
    fromMessage: (id) => ({ id }),
    apply({ id }, { facts }) {
      const tokens = new Map(facts.tokens);
      return tokens.delete(id) ? { tokens } : undefined;
    },
    isAcceptedWhenFull: true,
    request: {
      action: () => "Cannot revoke the access token",
      delivery: "administration",
      admit({ id }, { facts }) {
        if (!facts.tokens?.has(id)) throw noSuchToken(id);
      },
      isVisible: ({ id }, facts) => !facts.tokens?.has(id),
    },
  }),
};

/** The entry of a stream that may have lost records. */
export function branched(stream: StoredStream, branch: Branch): StoredStream {
  const branches = withBranch(stream.branches ?? noBranches, branch);
  // A draft has only copies of records, and would hold its name until the pause ends.
  const needsNoPause = stream.isDeleting || stream.fork?.isDraft || stream.creation.name === consumersName;
  // rule branch-pauses-retention: the lost part may have lifted the retention
  return needsNoPause ? { ...stream, branches } : { ...stream, branches, isRetentionPaused: true };
}

function versionOf(policy: StoredPolicy | undefined): number {
  return policy?.version ?? 0;
}

function policyChanged(proposed: StoredPolicy, current: StoredPolicy | undefined): TailraceError {
  const version = versionOf(current);
  return new TailraceError("policy_changed", {
    what: settingPolicy,
    why: `its version is ${version}, not ${proposed.version - 1}`,
    todo: `Read the current policy, then send the change again with the expected version ${version}`,
  });
}
