/**
 * A node's disk. Writes become durable in order, when they are synced. A crash loses the unsynced writes.
 * @module
 */
import { present } from "../../base/assert.ts";
import type { Effect } from "../effects.ts";
import type { HardState, OpenedGroup } from "../group.ts";
import { type Batch, type ReplicaId, replicaId } from "../types.ts";
import { forged, openedLog } from "./batches.ts";

type SavedState = Omit<Extract<Effect, { kind: "save" }>, "kind" | "group">;

/** The durable state of a group. */
interface StoredGroup {
  readonly generation: number;
  readonly saved: SavedState;
  readonly log: readonly Batch[];
  /** The commit index at the time of the last sync. */
  readonly commit: number;
}

/** A write that isn't durable yet. */
export type Write =
  | { readonly kind: "save"; readonly group: number; readonly saved: SavedState }
  | {
      readonly kind: "append";
      readonly group: number;
      readonly generation: number;
      readonly batches: readonly Batch[];
    }
  | { readonly kind: "truncate"; readonly group: number; readonly index: number }
  | { readonly kind: "install"; readonly group: number; readonly generation: number; readonly checkpoint: Batch }
  | { readonly kind: "base"; readonly group: number; readonly index: number };

const initialState: SavedState = { term: 0, votedFor: null, floor: { term: 0, index: -1 } };

export class DataFolder {
  readonly disk: string;
  incarnation = 0;
  readonly #groups = new Map<number, StoredGroup>();
  readonly #pending: Write[] = [];
  /** Nothing is synced until the script says so. */
  isHeld = false;

  constructor(disk: string) {
    this.disk = disk;
  }

  /** Creates a group with its first batch. */
  make(group: number, first: Batch, vote?: HardState): void {
    this.#groups.set(group, { generation: 0, saved: { ...initialState, ...vote }, log: [first], commit: 1 });
  }

  /** Restores a copy of the disk from before the group's creation. */
  forget(group: number): void {
    this.#groups.delete(group);
  }

  /** Loses a group's log, but not its term. */
  lose(group: number, first: Batch): void {
    const { generation, saved } = this.#kept(group);
    this.#groups.set(group, {
      generation: generation + 1,
      saved: { ...initialState, term: saved.term },
      log: [first],
      commit: 1,
    });
  }

  /** Discards batches from an index on, and sets the floor. */
  discard(group: number, index: number): void {
    const { log, saved } = this.#kept(group);
    const { term, index: last } = present(log.at(-1), "a log has a batch");
    this.rollBack(group, index);
    this.#groups.set(group, { ...this.#kept(group), saved: { ...saved, floor: { term, index: last } } });
  }

  /** Restores an older copy of the log. Unlike `discard()`, it leaves no record of the lost batches. */
  rollBack(group: number, index: number): void {
    const kept = this.#kept(group);
    const log = kept.log.filter((batch) => batch.index < index);
    this.#groups.set(group, { ...kept, log, commit: Math.min(kept.commit, index) });
  }

  /** Replaces the batches from an index on. The chain of digests stays valid. */
  forge(group: number, index: number, text: string): void {
    const { log } = this.#kept(group);
    const kept = log.filter((batch) => batch.index < index);
    const last = present(kept.at(-1), "the first batch of all stays");
    this.replace(group, [...kept, ...forged(last, log.slice(kept.length), text)]);
  }

  get hasWrites(): boolean {
    return this.#pending.length > 0;
  }

  write(write: Write): void {
    this.#pending.push(write);
  }

  /** Replaces synced batches. */
  replace(group: number, log: readonly Batch[]): void {
    this.#groups.set(group, { ...this.#kept(group), log });
  }

  /** Makes the oldest write durable. @param commit Returns the commit index of a group. */
  syncOne(commit: (group: number) => number): Write | undefined {
    const write = this.#pending.shift();
    if (!write) return undefined;
    const kept = this.#kept(write.group);
    const log = logAfter(kept.log, write);
    const saved = write.kind === "save" ? write.saved : kept.saved;
    const end = present(log.at(-1), "a log has a batch").index + 1;
    const known = write.kind === "install" ? end : Math.max(kept.commit, Math.min(commit(write.group), end));
    this.#groups.set(write.group, { ...kept, saved, log, commit: known });
    return write;
  }

  /** Loses the writes that weren't synced. */
  crash(): void {
    this.#pending.length = 0;
    this.isHeld = false;
  }

  /** Returns the durable log of a replica. */
  log(group: number): readonly Batch[] {
    return this.#kept(group).log;
  }

  /** Returns the lowest commit index and term that the replica may have after a start. */
  kept(group: number): { readonly commit: number; readonly term: number } {
    const { commit, saved, log } = this.#kept(group);
    return { commit, term: Math.max(saved.term, present(log.at(-1), "a log has a batch").term) };
  }

  replica(group: number, node: string): ReplicaId {
    return replicaId(node, this.disk, this.#kept(group).generation);
  }

  groups(): number[] {
    return [...this.#groups.keys()];
  }

  /** Returns the stored state of a group, as it is opened. */
  opened(group: number, node: string): OpenedGroup {
    const { saved, log, commit } = this.#kept(group);
    const { term, votedFor, floor } = saved;
    const self = this.replica(group, node);
    return { group, self, hardState: { term, votedFor }, floor, log: openedLog(log, commit) };
  }

  #kept(group: number): StoredGroup {
    return present(this.#groups.get(group), `group ${group} is on this disk`);
  }
}

function logAfter(log: readonly Batch[], write: Write): readonly Batch[] {
  switch (write.kind) {
    case "save":
      return log;
    case "append":
      return [...log, ...write.batches];
    case "truncate":
      return log.filter(({ index }) => index < write.index);
    case "install":
      return [write.checkpoint];
    case "base":
      return log.filter(({ index }) => index >= write.index);
  }
}
