/**
 * What `_meta` holds: changes of the catalogue, one a batch, and the whole of it in checkpoints; with numbers where
 * `tailrace.storage.v1` has 64-bit integers.
 * @module
 */
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import {
  type AccessPolicy,
  type AccessPolicySchema,
  type AccessToken,
  AccessTokenSchema,
  type Catalogue,
  CatalogueSchema,
  MetaChangeSchema,
  type SoleVoterSchema,
  type SoleVoter as StoredSoleVoter,
  type StreamCreated,
  StreamCreatedSchema,
  StreamEntrySchema,
  type VotersChosen,
  type VotersChosenSchema,
} from "./gen/tailrace/storage/v1/storage_pb.ts";
import { RecordsSchema } from "./gen/tailrace/v1/record_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

/** The creation of a stream, with everything that batch 0 of its log needs. */
export interface StoredCreation {
  readonly name: string;
  /** Offset of the first record. */
  readonly startOffset: number;
  /** Payload of batch 0, a checkpoint, its first 40 bytes included. */
  readonly checkpoint: Uint8Array;
}

/** One stream of the catalogue. */
export interface StoredStream {
  /** Index of its creation in `_meta`. */
  readonly id: number;
  /** Append time of that batch. */
  readonly createdMicros: number;
  readonly creation: StoredCreation;
  /** Nodes that hold it, the one that is to lead first; none: the node is alone. */
  readonly nodes: readonly string[];
  /** Its end has begun. */
  readonly isDeleting: boolean;
  /** The last replica that was told to continue without the others. */
  readonly soleVoter?: SoleVoter;
}

/**
 * A replica that is to become the only voter of its stream, as a majority of the others is lost for good. When it leads, the next
 * decision names no replica: otherwise a node that is restored from an older snapshot would follow this one again.
 */
export interface SoleVoter {
  /** `NODE/DISK/LIFE`. Empty: no replica is to continue alone. */
  readonly replica: string;
  /** End of its log when that was decided: once it is longer, the replica is the only voter. */
  readonly endIndex: number;
  /** Number of the decision, from 1 on. One that does not follow the last one changes nothing. */
  readonly number: number;
}

/** State of `_meta`. */
export interface StoredCatalogue {
  /** 16 bytes. */
  readonly clusterId: Uint8Array;
  readonly streams: readonly StoredStream[];
  /** Nodes that an operator added to the voters of the cluster, or removed. */
  readonly chosen: ChosenVoters;
  /** Undefined until the first one is set. */
  readonly policy?: StoredPolicy | undefined;
  /** By id. Undefined until the first one is created. */
  readonly tokens?: StoredTokens | undefined;
}

/** Access tokens by their ids. Never changed: a change makes another map. */
export type StoredTokens = ReadonlyMap<string, StoredToken>;

/** An access token, without its secret. */
export interface StoredToken {
  readonly id: string;
  /** SHA-256 of the secret. */
  readonly secretHash: Uint8Array;
  /** The most that it allows. */
  readonly operations: readonly string[];
  /** Patterns of stream names. */
  readonly streams: readonly string[];
  readonly creator: TokenCreator;
  readonly createdMicros: number;
  /** It is rejected from this time on. */
  readonly expiresMicros: number;
}

/** Creator of a token, as the credential named it. */
export interface TokenCreator {
  readonly name: string;
  readonly roles: readonly string[];
  readonly isAdministrator: boolean;
  /** That of the certificate. Absent for other credentials. */
  readonly serialNumber?: string;
}

/** The access policy as JSON, which `_meta` only keeps. */
export interface StoredPolicy {
  /** 1 for the first policy, then one more each time. */
  readonly version: number;
  readonly text: string;
}

/**
 * What the catalogue can have since the first release, by the names in `Catalogue.needs`. A node tells the others which of them it
 * can read. Before the first change of such a kind, the leader checks that all nodes can.
 */
export const catalogueNeeds = ["policy", "tokens"] as const;
export type CatalogueNeed = (typeof catalogueNeeds)[number];

/** Nodes that are to be voters of the cluster, and such as are not, whatever their number. */
export interface ChosenVoters {
  readonly added: readonly string[];
  readonly removed: readonly string[];
  /** Disks that are lost for good, each as `NODE/DISK`: a node that has one may not take part any more. */
  readonly lostDisks: readonly string[];
}

/** Nobody said anything. */
export const noneChosen: ChosenVoters = { added: [], removed: [], lostDisks: [] };

/** One change of the catalogue. */
export type MetaChange =
  | { readonly kind: "created"; readonly creation: StoredCreation; readonly nodes: readonly string[] }
  | { readonly kind: "deleting"; readonly id: number }
  | { readonly kind: "deleted"; readonly id: number }
  | { readonly kind: "placed"; readonly placements: readonly Placement[] }
  | ({ readonly kind: "chosen" } & ChosenVoters)
  /** Has an effect only if it has the version after the current one. */
  | { readonly kind: "policySet"; readonly policy: StoredPolicy }
  | { readonly kind: "tokenCreated"; readonly token: StoredToken }
  | { readonly kind: "tokenRevoked"; readonly id: string };

/** Where a stream is held: by these nodes, the one that is to lead first. */
export interface Placement {
  readonly id: number;
  readonly nodes: readonly string[];
  /** Left out: what was decided before stays. */
  readonly soleVoter?: SoleVoter;
}

/** The payload of a batch of `_meta`: one record, whose value is the change. */
export function encodeMetaChange(change: MetaChange): Uint8Array {
  const message = create(MetaChangeSchema, { change: changeMessage(change) });
  const value = toBinary(MetaChangeSchema, message);
  return toBinary(RecordsSchema, create(RecordsSchema, { records: [{ value }] }));
}

/** The change in a batch of `_meta`; `undefined`: of a kind that this version does not know. */
export function decodeMetaChange(payload: Uint8Array): MetaChange | undefined {
  const { records } = fromBinary(RecordsSchema, payload);
  const [only] = records;
  if (only === undefined || records.length > 1) return undefined;
  const { change } = fromBinary(MetaChangeSchema, only.value);
  switch (change.case) {
    case "streamCreated":
      return { kind: "created", creation: fromCreated(change.value), nodes: change.value.nodeIds };
    case "streamDeleting":
      return { kind: "deleting", id: toPosition(change.value.id, "stream_deleting.id") };
    case "streamDeleted":
      return { kind: "deleted", id: toPosition(change.value.id, "stream_deleted.id") };
    case "streamsPlaced": {
      const placements = change.value.placements.map(({ id, nodeIds: nodes, soleVoter }) => {
        return { id: toPosition(id, "placements.id"), nodes, ...fromSoleVoter(soleVoter) };
      });
      return { kind: "placed", placements };
    }
    case "votersChosen":
      return { kind: "chosen", ...fromChosen(change.value) };
    case "policySet":
      return { kind: "policySet", policy: fromPolicy(change.value) };
    case "tokenCreated":
      return { kind: "tokenCreated", token: fromToken(change.value) };
    case "tokenRevoked":
      return { kind: "tokenRevoked", id: change.value };
    case undefined:
      return undefined;
  }
}

function changeMessage(change: MetaChange): NonNullable<MessageInitShape<typeof MetaChangeSchema>["change"]> {
  switch (change.kind) {
    case "created":
      return { case: "streamCreated", value: toCreated(change.creation, change.nodes) };
    case "deleting":
      return { case: "streamDeleting", value: { id: fromPosition(change.id) } };
    case "deleted":
      return { case: "streamDeleted", value: { id: fromPosition(change.id) } };
    case "placed": {
      const placements = change.placements.map(({ id, nodes, soleVoter }) => {
        return { id: fromPosition(id), nodeIds: [...nodes], ...toSoleVoter(soleVoter) };
      });
      return { case: "streamsPlaced", value: { placements } };
    }
    case "chosen":
      return { case: "votersChosen", value: toChosen(change) };
    case "policySet":
      return { case: "policySet", value: toPolicy(change.policy) };
    case "tokenCreated":
      return { case: "tokenCreated", value: toToken(change.token) };
    case "tokenRevoked":
      return { case: "tokenRevoked", value: change.id };
  }
}

/** The catalogue as a part of a checkpoint. */
export function encodeCatalogue({ clusterId, streams, chosen, policy, tokens }: StoredCatalogue): Catalogue {
  const needs: CatalogueNeed[] = [];
  if (policy !== undefined) needs.push("policy");
  if (tokens !== undefined) needs.push("tokens");
  return create(CatalogueSchema, {
    ...{ clusterId, needs },
    ...(policy === undefined ? {} : { policy: toPolicy(policy) }),
    tokens: [...(tokens?.values() ?? [])].map(toToken),
    ...(chosen.added.length + chosen.removed.length + chosen.lostDisks.length === 0
      ? {}
      : { chosen: toChosen(chosen) }),
    streams: streams.map((stream) =>
      create(StreamEntrySchema, {
        id: fromPosition(stream.id),
        createdUs: fromPosition(stream.createdMicros),
        creation: toCreated(stream.creation, []),
        nodeIds: [...stream.nodes],
        deleting: stream.isDeleting,
        ...toSoleVoter(stream.soleVoter),
      }),
    ),
  });
}

/** The catalogue of a checkpoint. Undefined if it has something that only a newer version can read. */
export function decodeCatalogue(catalogue: Catalogue): StoredCatalogue | undefined {
  const { clusterId, streams, chosen, policy, tokens, needs } = catalogue;
  if (!needs.every((need) => (catalogueNeeds as readonly string[]).includes(need))) return undefined;
  return {
    clusterId,
    ...(policy === undefined ? {} : { policy: fromPolicy(policy) }),
    ...(needs.includes("tokens") ? { tokens: new Map(tokens.map((token) => [token.id, fromToken(token)])) } : {}),
    chosen: chosen ? fromChosen(chosen) : noneChosen,
    streams: streams.map(({ id, createdUs, creation, nodeIds, deleting, soleVoter }) => ({
      id: toPosition(id, "streams.id"),
      createdMicros: toPosition(createdUs, "streams.created_us"),
      creation: fromCreated(creation ?? create(StreamCreatedSchema)),
      nodes: nodeIds,
      isDeleting: deleting,
      ...fromSoleVoter(soleVoter),
    })),
  };
}

function toCreated({ name, startOffset, checkpoint }: StoredCreation, nodes: readonly string[]): StreamCreated {
  return create(StreamCreatedSchema, {
    ...{ name, startOffset: fromPosition(startOffset), checkpoint },
    nodeIds: [...nodes],
  });
}

function fromCreated({ name, startOffset, checkpoint }: StreamCreated): StoredCreation {
  const offset = toPosition(startOffset, "stream_created.start_offset");
  // A view would keep all bytes that were read with it.
  return { name, startOffset: offset, checkpoint: new Uint8Array(checkpoint) };
}

function toSoleVoter(voter: SoleVoter | undefined): { soleVoter?: MessageInitShape<typeof SoleVoterSchema> } {
  if (voter === undefined) return {};
  const { replica, endIndex, number } = voter;
  return { soleVoter: { replica, endIndex: fromPosition(endIndex), number: fromPosition(number) } };
}

function fromSoleVoter(stored: StoredSoleVoter | undefined): { soleVoter?: SoleVoter } {
  if (stored === undefined) return {};
  const { replica, endIndex, number } = stored;
  return {
    soleVoter: {
      replica,
      endIndex: toPosition(endIndex, "sole_voter.end_index"),
      number: toPosition(number, "sole_voter.number"),
    },
  };
}

function toPolicy({ version, text }: StoredPolicy): MessageInitShape<typeof AccessPolicySchema> {
  return { version: fromPosition(version), text };
}

function fromPolicy({ version, text }: AccessPolicy): StoredPolicy {
  return { version: toPosition(version, "policy.version"), text };
}

/** Size of a token in a checkpoint. */
export function tokenBytes(token: StoredToken): number {
  return toBinary(AccessTokenSchema, toToken(token)).length;
}

function toToken({ id, secretHash, operations, streams, creator, ...times }: StoredToken): AccessToken {
  const { name, roles, isAdministrator: administrator, serialNumber = "" } = creator;
  return create(AccessTokenSchema, {
    ...{ id, secretHash, operations: [...operations], streams: [...streams] },
    creator: { name, roles: [...roles], administrator, serialNumber },
    createdUs: fromPosition(times.createdMicros),
    expiresUs: fromPosition(times.expiresMicros),
  });
}

function fromToken({ id, secretHash, operations, streams, creator, createdUs, expiresUs }: AccessToken): StoredToken {
  const { name = "", roles = [], administrator: isAdministrator = false, serialNumber = "" } = creator ?? {};
  return {
    ...{ id, secretHash: secretHash.slice(), operations, streams },
    creator: { name, roles, isAdministrator, ...(serialNumber === "" ? {} : { serialNumber }) },
    createdMicros: toPosition(createdUs, "tokens.created_us"),
    expiresMicros: toPosition(expiresUs, "tokens.expires_us"),
  };
}

function toChosen({ added, removed, lostDisks }: ChosenVoters): MessageInitShape<typeof VotersChosenSchema> {
  return { addedNodeIds: [...added], removedNodeIds: [...removed], lostDisks: [...lostDisks] };
}

function fromChosen({ addedNodeIds: added, removedNodeIds: removed, lostDisks }: VotersChosen): ChosenVoters {
  return { added, removed, lostDisks };
}
