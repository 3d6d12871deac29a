/**
 * The kinds of control batches, one row each, and the state of a stream that they change. The state machine,
 * checkpoints, the gate for older nodes and `tailrace inspect` all follow from this file.
 *
 * To add a kind, describe it in docs/internals/format.md, number it in both `BatchKind`s (`model/batch.ts` and
 * record.proto), and add its message to storage.proto and its row here. `Stream.change` appends it. A new kind needs a
 * `feature`.
 * @module
 */
import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import type { ArchiveList, EvictedEnd } from "../model/archive-list.ts";
import { type BatchHeader, BatchKind } from "../model/batch.ts";
import type { SnapshotPointer, StoredSnapshot } from "../model/snapshot.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { fromStoredEvicted, fromStoredList, toStoredEvicted, toStoredList } from "./archive-list.ts";
import {
  ArchiveListSchema,
  type Checkpoint,
  CheckpointSchema,
  FenceSchema,
  LeaderChangeSchema,
  SettingsSchema,
  SnapshotSchema,
  TrimSchema,
  VotersSchema,
} from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";
import { fromStoredSettings, toStoredSettings } from "./settings.ts";
import { fromStoredPointer, toStoredPointer } from "./snapshot.ts";

/** The state that control batches set. A checkpoint has a field of the same name for each part. */
export interface StreamFacts {
  readonly settings: VersionedSettings;
  /** First readable offset. */
  readonly logStart: number;
  /** The current fence token; empty if there is none. */
  readonly fence: Uint8Array;
  /** Absent if the stream was never archived. */
  readonly archive?: ArchiveList;
  /** May be absent or outdated after an older version has led the stream. */
  readonly evicted?: EvictedEnd;
  /** Absent if the stream has no snapshot. Its offset is above `logStart`. */
  readonly snapshot?: SnapshotPointer;
}

/** The state of a new stream, apart from its settings. */
export const initialFacts: Omit<StreamFacts, "settings"> = { logStart: 0, fence: new Uint8Array(0) };

/** Omits the other parts of a checkpoint's state, so that they aren't retained. */
export function factsIn({ settings, logStart, fence, archive, evicted, snapshot }: StreamFacts): StreamFacts {
  return {
    settings,
    logStart,
    fence,
    ...(archive && { archive }),
    ...(evicted && { evicted }),
    ...(snapshot && { snapshot }),
  };
}

export function toStoredFacts(facts: StreamFacts): Required<Pick<Checkpoint, keyof StreamFacts>> {
  return {
    settings: toStoredSettings(facts.settings),
    logStart: fromPosition(facts.logStart),
    fence: facts.fence,
    archive: facts.archive && toStoredList(facts.archive),
    evicted: facts.evicted && toStoredEvicted(facts.evicted),
    snapshot: facts.snapshot && toStoredPointer(facts.snapshot),
  };
}

export function fromStoredFacts(stored: Checkpoint): StreamFacts {
  return {
    settings: fromStoredSettings(stored.settings ?? create(SettingsSchema)),
    logStart: toPosition(stored.logStart, "log_start"),
    // A copy, because a view would retain the whole read buffer.
    fence: stored.fence.length === 0 ? initialFacts.fence : new Uint8Array(stored.fence),
    ...(stored.archive && { archive: fromStoredList(stored.archive) }),
    ...(stored.evicted && { evicted: fromStoredEvicted(stored.evicted) }),
    // rule checkpoint-restores-snapshot
    ...(stored.snapshot && { snapshot: fromStoredPointer(stored.snapshot) }),
  };
}

type BatchPlace = Pick<BatchHeader, "index" | "appendTimeMicros">;

export interface ControlKind {
  readonly number: BatchKind;
  /** Absent if the batch has no payload. */
  readonly message?: DescMessage;
  /** An older node rejects a batch of an unknown kind. So none is appended until all nodes support this feature. */
  readonly feature?: string;
  /** Returns the state after a batch: `facts` itself if nothing changes. Absent if the kind changes no fact. */
  apply?(facts: StreamFacts, payload: Uint8Array, batch: BatchPlace): StreamFacts;
}

/** A kind of batch that changes the state of a stream. Its payload holds a `Value`. */
export interface StateChange<Value> extends ControlKind {
  /** For errors: `Cannot VERB stream "NAME"`, and a system stream `can't be PARTICIPLE`. */
  readonly words: { readonly verb: string; readonly participle: string };
  encode(value: Value): Uint8Array;
  /** Throws on invalid bytes. */
  decode(payload: Uint8Array): Value;
}

/** The start of a log after a trim. */
export interface StoredTrim {
  /** The first readable offset. */
  readonly logStart: number;
  /** Index of the checkpoint at which the log's files start. */
  readonly baseIndex: number;
  readonly evicted?: EvictedEnd;
}

export const controlKinds = {
  checkpoint: { number: BatchKind.checkpoint, message: CheckpointSchema },
  leaderChange: { number: BatchKind.leaderChange, message: LeaderChangeSchema },
  voters: { number: BatchKind.voters, message: VotersSchema },
  settings: stateChange({
    number: BatchKind.settings,
    message: SettingsSchema,
    words: { verb: "change the settings of", participle: "changed" },
    toMessage: toStoredSettings,
    fromMessage: fromStoredSettings,
    change: (facts, settings) => (settings.version > facts.settings.version ? { ...facts, settings } : facts),
  }),
  trim: stateChange({
    number: BatchKind.trim,
    message: TrimSchema,
    words: { verb: "trim", participle: "trimmed" },
    toMessage: ({ logStart, baseIndex, evicted }: StoredTrim) => ({
      logStart: fromPosition(logStart),
      baseIndex: fromPosition(baseIndex),
      evicted: evicted && toStoredEvicted(evicted),
    }),
    fromMessage: ({ logStart, baseIndex, evicted }) => ({
      logStart: toPosition(logStart, "log_start"),
      baseIndex: toPosition(baseIndex, "base_index"),
      ...(evicted && { evicted: fromStoredEvicted(evicted) }),
    }),
    change: ({ snapshot, ...facts }, { logStart, evicted }) => ({
      ...facts,
      ...(evicted && evicted.offset > (facts.evicted?.offset ?? 0) && { evicted }),
      logStart: Math.max(logStart, facts.logStart),
      ...(snapshot && snapshot.offset > logStart && { snapshot }),
    }),
  }),
  fence: stateChange({
    number: BatchKind.fence,
    message: FenceSchema,
    words: { verb: "fence", participle: "fenced" },
    toMessage: (token: Uint8Array) => ({ token }),
    fromMessage: ({ token }) => token,
    change: (facts, fence) => ({ ...facts, fence }),
  }),
  deleting: { number: BatchKind.deleting },
  final: { number: BatchKind.final, feature: "lifecycle" },
  archived: stateChange({
    number: BatchKind.archived,
    message: ArchiveListSchema,
    feature: "archive",
    words: { verb: "archive", participle: "archived" },
    toMessage: toStoredList,
    fromMessage: fromStoredList,
    change: (facts, archive) => {
      // rule list-continues-the-current-one: a list that was prepared before another one took effect would undo that one
      return archive.version === (facts.archive?.version ?? 0) + 1 ? { ...facts, archive } : facts;
    },
  }),
  snapshot: stateChange({
    number: BatchKind.snapshot,
    message: SnapshotSchema,
    feature: "snapshots",
    words: { verb: "save a snapshot of", participle: "given a snapshot" },
    toMessage: ({ offset, contentType, hash, value }: StoredSnapshot) => ({
      offset: fromPosition(offset),
      contentType,
      hash,
      value,
    }),
    fromMessage: ({ offset, contentType, hash, value }) => ({
      offset: toPosition(offset, "offset"),
      contentType,
      hash,
      value,
    }),
    change: withSnapshot,
  }),
} as const satisfies Record<Exclude<keyof typeof BatchKind, "records">, ControlKind>;

const byNumber = new Map<BatchKind, ControlKind>(Object.values(controlKinds).map((kind) => [kind.number, kind]));

/** Undefined for a batch of records. */
export function controlKindOf(number: BatchKind): ControlKind | undefined {
  return byNumber.get(number);
}

function withSnapshot(
  facts: StreamFacts,
  stored: StoredSnapshot,
  { index, appendTimeMicros }: BatchPlace,
): StreamFacts {
  const { offset, contentType, value } = stored;
  const current = facts.snapshot ?? { offset: 0, previousOffset: 0 };
  // rule snapshot-offset-never-decreases: another leader may have saved or trimmed since this one was checked
  if (offset < current.offset || offset <= facts.logStart) return facts;
  const previousOffset = offset === current.offset ? current.previousOffset : current.offset;
  // A copy, because a view would retain the value.
  const hash = new Uint8Array(stored.hash);
  const snapshot = { offset, contentType, hash, sizeBytes: value.length, index, appendTimeMicros, previousOffset };
  return { ...facts, snapshot };
}

interface StateChangeRow<Message extends DescMessage, Value>
  extends Pick<StateChange<Value>, "number" | "feature" | "words"> {
  readonly message: Message;
  toMessage(value: Value): MessageInitShape<Message>;
  fromMessage(message: MessageShape<Message>): Value;
  change(facts: StreamFacts, value: Value, batch: BatchPlace): StreamFacts;
}

function stateChange<Message extends DescMessage, Value>(row: StateChangeRow<Message, Value>): StateChange<Value> {
  const { toMessage, fromMessage, change, ...kind } = row;
  const { message } = row;
  const decode = (payload: Uint8Array) => fromMessage(fromBinary(message, payload));
  return {
    ...kind,
    encode: (value) => toBinary(message, create(message, toMessage(value))),
    decode,
    apply: (facts, payload, batch) => change(facts, decode(payload), batch),
  };
}
