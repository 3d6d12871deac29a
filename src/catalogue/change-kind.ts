/**
 * The type of a row in `changeKinds`, which describes one kind of change of the catalogue.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { Limits } from "../model/limits.ts";
import type { CatalogueFacts, StoredStream } from "../wire/catalogue.ts";
import type { StoredFeature } from "../wire/features.ts";
import type { MetaChangeSchema, MetaChange as StoredChange } from "../wire/gen/tailrace/storage/v1/storage_pb.ts";

export type MessageInit = MessageInitShape<typeof MetaChangeSchema>;
/** A member of the oneof in `tailrace.storage.v1.MetaChange`. */
export type Field = NonNullable<StoredChange["change"]["case"]>;

export interface ChangeKind<Value, F extends Field = Field> {
  readonly field: F;
  toMessage(value: Value): Extract<MessageInit["change"], { case: F }>["value"];
  /** The fields beside the oneof. */
  outerFields?(value: Value): Pick<MessageInit, "archiveClaimId" | "served">;
  /** For a change that older nodes must ignore: it lies in this outer field, and `field` has no effect. */
  readonly hiddenIn?: "served";
  /** Undefined if the value needs a newer version. */
  fromMessage(
    message: Extract<StoredChange["change"], { case: F }>["value"],
    outer: StoredChange,
  ): NoInfer<Value> | undefined;
  /**
   * Writes to `state.entries`, and returns the facts that change. Nodes of all versions and the offline tools must get
   * the same result, so it depends on its arguments alone. A change that is invalid at its position has no effect.
   */
  apply(value: Value, state: ChangeState): Partial<CatalogueFacts> | undefined;
  /** The features that the cluster must have used before the change. */
  features?(value: Value): readonly StoredFeature[];
  /** The change may use the disk's reserve: deletions free space, and access must always be revocable. */
  readonly isAcceptedWhenFull?: true;
  /** Absent if only the catalogue's leader decides on such changes. */
  readonly request?: ChangeRequest<Value>;
  /** Absent if a catalogue that `repair` or `restore` rebuilds keeps all effects of such changes. */
  readonly salvage?: Salvage<Value>;
}

/** The catalogue before a change, and the change's position in `_meta`. */
export interface ChangeState {
  readonly facts: CatalogueFacts;
  readonly entries: Entries;
  readonly index: number;
  readonly micros: number;
}

/** The streams of a catalogue. */
export interface Entries {
  get(id: number): StoredStream | undefined;
  hasName(name: string): boolean;
  /** Adds or replaces an entry. */
  put(stream: StoredStream): void;
  remove(id: number): void;
  /** Tells a running node to poll the stream's replication factor again. */
  pollFactor?(id: number): void;
}

/** A change that any node may propose. */
export interface ChangeRequest<Value> {
  /** Begins the error messages. */
  action(value: Value): string;
  /**
   * - `administration` fails at once if the cluster has no leader.
   * - `once` waits for a leader, and is not retried after an unknown outcome.
   * - `idempotent` waits for a leader, and is retried.
   */
  readonly delivery: "administration" | "once" | "idempotent";
  /** Runs on the leader before the append. @throws {TailraceError} to reject the change. */
  admit?(value: Value, leader: Admission<Value>): void;
  /** Runs on the leader after the commit. @throws {TailraceError} if the change had no effect. */
  confirm?(value: Value, facts: CatalogueFacts): void;
  /** The proposing node waits until this holds for its own facts, so that its next request sees the change. */
  isVisible?(value: Value, facts: CatalogueFacts): boolean;
}

export interface Admission<Value> {
  readonly facts: CatalogueFacts;
  /** See `Catalogue.streamBytes`. */
  readonly streamBytes: number;
  /** The admitted changes of the same kind that are not committed yet. */
  readonly pending: readonly Value[];
  readonly limits: Limits;
}

/** How the offline tools deliberately differ from a node. */
export interface Salvage<Value> {
  /** Replaces `apply` for a change that follows lost batches. */
  afterGap?(value: Value, state: ChangeState): Partial<CatalogueFacts> | undefined;
  /** The facts that a rebuilt catalogue resets. */
  readonly resets?: Partial<CatalogueFacts>;
  /** Returns the entry for a rebuilt catalogue. */
  entry?(stream: StoredStream): StoredStream;
}

/** Infers the types of a row from its `field` and its `toMessage`. */
export function changeKind<Value, F extends Field>(row: ChangeKind<Value, F>): ChangeKind<Value, F> {
  return row;
}
