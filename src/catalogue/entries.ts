/**
 * The entries of a catalogue as rows of bytes, and their size in a checkpoint. Both follow from the same tables: entries
 * share their placements and the parts of their batch 0, in memory as in the compact form.
 *
 * A row has the name, batch 0, the flags, the placement, the time of the creation, and the parts that the flags name. It
 * is never stored, because its references hold only in this object.
 * @module
 */
import { sameBytes } from "../base/bytes.ts";
import { PackedRows, type RowReader } from "../base/packed-rows.ts";
import { varintBytes, writeVarint } from "../base/varint.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { ownBytesOf, placementIn, placementText, textBytes } from "../wire/compact-streams.ts";
import { writeByteString } from "../wire/field-reader.ts";
import { SplitCreation, splitCreation } from "../wire/split-creation.ts";
import { NameIndex, nameIn } from "./name-index.ts";

/**
 * Maximum size of all stream entries in a checkpoint of `_meta`, which is a batch of at most 8 MiB. The access policy
 * and the tokens have their own limits, and 32 KB are left for `Catalogue.chosen` and for streams that move to nodes
 * with longer names. Entries in pages don't count.
 */
export const catalogueMaxBytes = 7_700_000;

/** The tags and lengths of `Catalogue.compact_streams` and of its `entries`, and the time of the first entry. */
const compactFixedBytes = 18;
/** The default number of replicas of a stream in a cluster. */
const usualNodes = 3;
/** The length of generated node ids. */
const usualNodeIdBytes = 16;
/** Further states lie in their rows. Streams that differ in `expires_at` or in their start offset share no state. */
const sharedStatesMax = 16_384;
/** The memory that `NameIndex` takes for an entry. */
const indexedBytes = 13;

/** The common ones fit into one byte. */
const flag = {
  initialFactor: 1,
  lifetime: 2,
  deleting: 4,
  expired: 8,
  branches: 16,
  paused: 32,
  fork: 64,
  draft: 128,
  atEnd: 256,
  soleVoter: 512,
} as const;

/** An entry without its batch 0. */
export interface EntryFacts extends Omit<StoredStream, "creation"> {
  /** Is read on demand, and costs more than all other fields. Empty once the entry is deleted. */
  readonly name: string;
}

/** The result of `put`. */
export interface Replacement {
  /** Equals the given entry, and uses the shared values. */
  readonly stream: StoredStream;
  readonly before: StoredStream | undefined;
  readonly isSame: boolean;
}

type Fields = { -readonly [Key in keyof Omit<StoredStream, "creation">]: StoredStream[Key] };

export class CatalogueEntries {
  /** An upper bound for the size of the entries as `StreamEntry` messages. */
  plainBytes = 0;
  /** Ids in the order of their names, in parts. The first use of names builds their index from it. */
  nameOrder: (readonly number[])[] = [];
  readonly #rows = new PackedRows();
  #names: NameIndex | undefined;
  readonly #voters = new SharedValues();
  readonly #states = new SharedValues();
  readonly #nodes = new SharedValues();
  #unsharedStates = 0;
  #soleVoters = 0;
  /** Unshared states included. */
  #ownBytes = 0;
  /** The entry with the highest id so far. It may have been deleted. */
  #last: Pick<StoredStream, "id" | "createdMicros"> | undefined;
  /** The sum of the differences between the times of neighbouring entries. A deletion can't increase it. */
  #spanMicros = 0;

  get size(): number {
    return this.#rows.size;
  }

  /** An estimate. */
  get memoryBytes(): number {
    return this.#rows.usedBytes + this.size * indexedBytes;
  }

  /** An upper bound for the size of the entries in the compact form. */
  get compactBytes(): number {
    const [count, voters, states, nodes] = [this.size, this.#voters, this.#states, this.#nodes];
    const differences = varintsMaxBytes(count, this.#last?.id ?? 0) + varintsMaxBytes(count, this.#spanMicros);
    // Moves add placements after a stream was admitted, so there is room for 16,384 of them from the start.
    const nodesReference = Math.max(varintBytes(nodes.size), 2);
    const statesReference = varintBytes(states.size + this.#unsharedStates);
    const references = count * (varintBytes(voters.size) + statesReference + nodesReference);
    const tables = voters.bytes + states.bytes + nodes.bytes;
    return compactFixedBytes + this.#ownBytes + differences + references + this.#soleVoters * nodesReference + tables;
  }

  get hasNameIndex(): boolean {
    return this.#names !== undefined;
  }

  get names(): Pick<NameIndex, "idOf" | "idsFrom" | "count"> {
    return this.#names ?? this.indexNames();
  }

  indexNames(): NameIndex {
    this.#names ??= new NameIndex(this.#rows, this.nameOrder.splice(0));
    return this.#names;
  }

  has(id: number): boolean {
    return this.#rows.has(id);
  }

  /** The lowest id from `startId` on. */
  next(startId: number): number | undefined {
    return this.#rows.next(startId);
  }

  get(id: number): StoredStream | undefined {
    const row = this.#rows.get(id);
    if (row === undefined) return undefined;
    const name = nameIn(row);
    const voters = this.#voters.at(row.number()).text;
    const reference = row.number();
    const state = reference === 0 ? nameIn(row) : this.#states.at(reference).text;
    const factorAndLayout = row.number();
    const parts = { voters, state, factor: factorAndLayout >>> 1, isVerbatim: (factorAndLayout & 1) === 1 };
    const creation = new SplitCreation(name, row.number(), parts);
    return this.#read(row, { id, createdMicros: 0, creation, nodes: noNodes, isDeleting: false });
  }

  peek(id: number): EntryFacts | undefined {
    const row = this.#rows.get(id);
    if (row === undefined) return undefined;
    skipText(row);
    row.number();
    if (row.number() === 0) skipText(row);
    row.number();
    row.number();
    return this.#read(row, new PeekedEntry(this, id));
  }

  nameOf(id: number): string | undefined {
    const row = this.#rows.get(id);
    return row && nameIn(row);
  }

  /** The iterators go in the order of the ids. Entries may be added and deleted meanwhile. */
  *keys(startId = 0): Iterable<number> {
    for (let id = this.next(startId); id !== undefined; id = this.next(id + 1)) yield id;
  }

  *values(): Iterable<StoredStream> {
    for (const id of this.keys()) yield this.get(id) as StoredStream;
  }

  *scan(startId = 0): Iterable<EntryFacts> {
    for (let id = this.next(startId); id !== undefined; id = this.next(id + 1)) yield this.peek(id) as EntryFacts;
  }

  *newestFirst(endId: number): Iterable<EntryFacts> {
    const rows = this.#rows;
    for (let id = rows.previous(endId); id !== undefined; id = rows.previous(id)) yield this.peek(id) as EntryFacts;
  }

  /** Adds or replaces an entry. */
  put(entry: StoredStream): Replacement {
    const { id, createdMicros } = entry;
    const before = this.get(id);
    const creation = splitCreation(entry.creation);
    const { nodes } = this.#write(entry, creation);
    const stream = nodes === entry.nodes && creation === entry.creation ? entry : { ...entry, nodes, creation };
    this.#tally(stream, 1);
    // Only now, so that the values that both use stay in their tables.
    if (before) this.#release(before);
    const [row, old] = [written.bytes.subarray(0, written.at), before && this.#rows.get(id)];
    const isSame = old !== undefined && sameBytes(row, old.bytes.subarray(old.at, old.end));
    const isRenamed = before?.creation.name !== creation.name;
    if (before && isRenamed) this.#names?.delete(before.creation.name, id);
    this.#rows.set(id, row);
    if (isRenamed) this.#names?.add(creation.name, id);
    const last = this.#last ?? stream;
    if (id >= last.id) {
      this.#spanMicros += Math.abs(createdMicros - last.createdMicros);
      this.#last = stream;
    } else if (!before) this.#spanMicros += 2 * Math.abs(createdMicros - last.createdMicros);
    return { stream, before, isSame };
  }

  /** Returns the entry, if it existed. */
  remove(id: number): StoredStream | undefined {
    const stream = this.get(id);
    if (stream === undefined) return undefined;
    this.#release(stream);
    this.#names?.delete(stream.creation.name, id);
    this.#rows.delete(id);
    return stream;
  }

  /** Writes the row to `written`, and counts its uses of shared values. Returns its placement. */
  #write(entry: StoredStream, creation: SplitCreation): SharedValue {
    const { lifetime, soleVoter, fork, branches } = entry;
    const { state } = creation;
    const row = written;
    row.at = 0;
    row.text(creation.name);
    row.number(this.#voters.use(creation.voters).reference);
    if (this.#states.size < sharedStatesMax || this.#states.has(state)) row.number(this.#states.use(state).reference);
    else {
      row.number(0);
      row.text(state);
      this.#countUnshared(state, 1);
    }
    row.number(2 * creation.factor + Number(creation.isVerbatim));
    row.number(creation.startOffset);
    row.number(flagsOf(entry));
    const placement = this.#nodes.use(placementText(entry.nodes));
    row.number(placement.reference);
    row.number(entry.createdMicros);
    if (lifetime) {
      row.number(lifetime.expiresAtMicros);
      row.number(lifetime.idleTtlS);
      row.number(lifetime.renewedMicros);
    }
    if (soleVoter) row.numbers(this.#nodes.use(soleVoter.replica).reference, soleVoter.endIndex, soleVoter.number);
    if (fork) {
      row.numbers(fork.sourceId, fork.startOffset, fork.endOffset, fork.partialBytes, fork.ancestors.length);
      for (const ancestor of fork.ancestors) row.text(ancestor);
    }
    if (branches) row.numbers(branches.length, ...branches.flatMap(({ offset, micros }) => [offset, micros]));
    return placement;
  }

  /** Reads a row from its flags on. */
  #read<Entry extends Fields>(row: RowReader, entry: Entry): Entry {
    const flags = row.number();
    entry.nodes = this.#nodes.at(row.number()).nodes;
    entry.createdMicros = row.number();
    entry.isDeleting = (flags & flag.deleting) !== 0;
    if (flags & flag.initialFactor) entry.hasInitialFactor = true;
    if (flags & flag.lifetime) {
      entry.lifetime = {
        expiresAtMicros: row.number(),
        idleTtlS: row.number(),
        renewedMicros: row.number(),
        hasExpired: (flags & flag.expired) !== 0,
      };
    }
    if (flags & flag.soleVoter)
      entry.soleVoter = { replica: this.#nodes.at(row.number()).text, endIndex: row.number(), number: row.number() };
    if (flags & flag.fork) {
      entry.fork = {
        sourceId: row.number(),
        startOffset: row.number(),
        endOffset: row.number(),
        partialBytes: row.number(),
        ancestors: listIn(row, nameIn),
        isAtEnd: (flags & flag.atEnd) !== 0,
        isDraft: (flags & flag.draft) !== 0,
      };
    }
    if (flags & flag.branches) entry.branches = listIn(row, () => ({ offset: row.number(), micros: row.number() }));
    if (flags & flag.paused) entry.isRetentionPaused = true;
    return entry;
  }

  /** Undoes the counts of an entry whose row still exists. */
  #release(stream: StoredStream): void {
    const { voters, state } = splitCreation(stream.creation);
    const row = this.#rows.get(stream.id) as RowReader;
    skipText(row);
    row.number();
    if (row.number() === 0) this.#countUnshared(state, -1);
    else this.#states.release(state);
    this.#voters.release(voters);
    this.#nodes.release(placementText(stream.nodes));
    if (stream.soleVoter) this.#nodes.release(stream.soleVoter.replica);
    this.#tally(stream, -1);
  }

  #countUnshared(state: string, sign: 1 | -1): void {
    this.#unsharedStates += sign;
    this.#ownBytes += sign * (1 + textBytes(state));
  }

  #tally(stream: StoredStream, sign: 1 | -1): void {
    this.plainBytes += sign * plainBytesOf(stream);
    this.#ownBytes += sign * ownBytesOf(stream);
    if (stream.soleVoter) this.#soleVoters += sign;
  }
}

const noNodes: readonly string[] = [];

class PeekedEntry implements EntryFacts {
  readonly id: number;
  createdMicros = 0;
  nodes = noNodes;
  isDeleting = false;
  readonly #entries: CatalogueEntries;

  constructor(entries: CatalogueEntries, id: number) {
    this.id = id;
    this.#entries = entries;
  }

  get name(): string {
    return this.#entries.nameOf(this.id) ?? "";
  }
}

function flagsOf(entry: StoredStream): number {
  const { lifetime, fork } = entry;
  return (
    (entry.hasInitialFactor ? flag.initialFactor : 0) |
    (lifetime ? flag.lifetime : 0) |
    (entry.isDeleting ? flag.deleting : 0) |
    (lifetime?.hasExpired ? flag.expired : 0) |
    (entry.branches ? flag.branches : 0) |
    (entry.isRetentionPaused ? flag.paused : 0) |
    (fork ? flag.fork : 0) |
    (fork?.isDraft ? flag.draft : 0) |
    (fork?.isAtEnd ? flag.atEnd : 0) |
    (entry.soleVoter ? flag.soleVoter : 0)
  );
}

function skipText(row: RowReader): void {
  const length = row.number();
  row.at += length;
}

function listIn<Item>(row: RowReader, read: (row: RowReader) => Item): Item[] {
  const items: Item[] = [];
  for (let left = row.number(); left > 0; left--) items.push(read(row));
  return items;
}

class RowWriter {
  bytes = new Uint8Array(1024);
  at = 0;

  number(value: number): void {
    this.#reserve(8);
    this.at = writeVarint(value, this.bytes, this.at);
  }

  numbers(...values: number[]): void {
    for (const value of values) this.number(value);
  }

  text(value: string): void {
    this.number(value.length);
    this.#reserve(value.length);
    this.at = writeByteString(value, this.bytes, this.at);
  }

  #reserve(bytes: number): void {
    if (this.at + bytes <= this.bytes.length) return;
    const larger = new Uint8Array(2 * (this.at + bytes));
    larger.set(this.bytes);
    this.bytes = larger;
  }
}

/** The row that is being put. */
const written = new RowWriter();

class SharedValue {
  readonly text: string;
  /** From 1 on. */
  readonly reference: number;
  uses = 0;
  #nodes: readonly string[] | undefined;

  constructor(text: string, reference: number) {
    this.text = text;
    this.reference = reference;
  }

  /** The value as a placement. */
  get nodes(): readonly string[] {
    this.#nodes ??= placementIn(this.text);
    return this.#nodes;
  }
}

/** One table of the compact form. A value stays as long as an entry uses it. */
class SharedValues {
  /** The size of the table. */
  bytes = 0;
  readonly #byText = new Map<string, SharedValue>();
  readonly #byReference: (SharedValue | undefined)[] = [undefined];
  readonly #freeReferences: number[] = [];

  get size(): number {
    return this.#byText.size;
  }

  has(text: string): boolean {
    return this.#byText.has(text);
  }

  at(reference: number): SharedValue {
    return this.#byReference[reference] as SharedValue;
  }

  use(text: string): SharedValue {
    let value = this.#byText.get(text);
    if (value === undefined) {
      value = new SharedValue(text, this.#freeReferences.pop() ?? this.#byReference.length);
      this.#byText.set(text, value);
      this.#byReference[value.reference] = value;
      this.bytes += 1 + textBytes(text);
    }
    value.uses += 1;
    return value;
  }

  release(text: string): void {
    const value = this.#byText.get(text) as SharedValue;
    if (--value.uses > 0) return;
    this.#byText.delete(text);
    this.#byReference[value.reference] = undefined;
    this.#freeReferences.push(value.reference);
    this.bytes -= 1 + textBytes(text);
  }
}

/**
 * The most bytes that `count` varints with this sum can have. A varint has at most 1 + log128(value + 1) bytes, and a
 * sum of logarithms is largest if all values are equal.
 */
function varintsMaxBytes(count: number, sum: number): number {
  return count === 0 ? 0 : Math.ceil(count * (1 + Math.log2(sum / count + 1) / 7));
}

/**
 * A close upper bound for the size of a `StreamEntry`. It assumes that the stream has all its replicas, because the
 * streams of a standalone node get more replicas when the node becomes a cluster.
 */
function plainBytesOf({ id, creation, nodes, soleVoter, lifetime, fork }: StoredStream): number {
  const { name, startOffset, checkpointBytes } = splitCreation(creation);
  // The numeric and boolean fields, plus the tags and lengths of the other fields.
  const fixedBytes = (id < 2 ** 35 ? 29 : 32) + (startOffset === 0 ? 0 : 9) + (lifetime === undefined ? 0 : 22);
  const missingNodesBytes = Math.max(usualNodes - nodes.length, 0) * (usualNodeIdBytes + 2);
  const soleVoterBytes = soleVoter === undefined ? 0 : soleVoter.replica.length + 22;
  const forkBytes = fork?.ancestors.reduce((bytes, ancestor) => bytes + ancestor.length + 3, 40) ?? 0;
  return (
    forkBytes +
    nodes.reduce((bytes, node) => bytes + node.length + 2, fixedBytes + missingNodesBytes + soleVoterBytes) +
    name.length +
    checkpointBytes
  );
}
