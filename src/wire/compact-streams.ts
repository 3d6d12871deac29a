/**
 * The compact form of the catalogue's entries, which a checkpoint has once the feature `many_streams` is used. Entries
 * refer to tables of shared values, and store their id and time as differences. See docs/internals/format.md.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { varintBytes, writeVarint } from "../base/varint.ts";
import type { Fork } from "../model/fork.ts";
import { type ByteString, byteString, bytesIn, FieldReader, writeByteString } from "./field-reader.ts";
import { type CompactStreams, CompactStreamsSchema } from "./gen/tailrace/storage/v1/storage_pb.ts";
import { checkpointPrefixBytes, factorIn, SplitCreation, splitCreation } from "./split-creation.ts";
import type { StoredStream } from "./stored-stream.ts";

const flag = {
  deleting: 1,
  initialFactor: 2,
  earlier: 4,
  startOffset: 8,
  lifetime: 16,
  expired: 32,
  soleVoter: 64,
  fork: 128,
  atEnd: 256,
  draft: 512,
  verbatim: 1024,
} as const;
const flagsEnd = 2048;

/** The size of a varint below 2^53. */
const numberMaxBytes = 8;
/** The id, the time and four references. */
const variableNumbers = 6;

/** @param streams In any order. */
export function encodeCompactStreams(streams: readonly StoredStream[]): CompactStreams {
  const [voters, states, nodes] = [new Table(), new Table(), new Table()];
  const sorted = streams.toSorted((a, b) => a.id - b.id);
  const maxBytes = sorted.reduce((sum, stream) => sum + ownBytesOf(stream) + variableNumbers * numberMaxBytes, 0);
  const into = new Uint8Array(maxBytes);
  let at = 0;
  const number = (value: number) => {
    at = writeVarint(value, into, at);
  };
  const text = (value: string) => {
    at = writeByteString(value, into, writeVarint(value.length, into, at));
  };
  let previous = { id: 0, createdMicros: 0 };
  for (const stream of sorted) {
    const { id, createdMicros, lifetime, soleVoter, fork } = stream;
    const creation = splitCreation(stream.creation);
    number(flagsOf(stream, creation) | (createdMicros < previous.createdMicros ? flag.earlier : 0));
    number(id - previous.id);
    number(Math.abs(createdMicros - previous.createdMicros));
    text(creation.name);
    number(voters.indexOf(creation.voters));
    number(states.indexOf(creation.state));
    number(nodes.indexOf(placementText(stream.nodes)));
    if (creation.startOffset > 0) number(creation.startOffset);
    if (lifetime) {
      number(lifetime.expiresAtMicros);
      number(lifetime.idleTtlS);
      number(lifetime.renewedMicros);
    }
    if (soleVoter) {
      number(nodes.indexOf(soleVoter.replica));
      number(soleVoter.endIndex);
      number(soleVoter.number);
    }
    if (fork) {
      for (const value of numbersOf(fork)) number(value);
      for (const name of fork.ancestors) text(name);
    }
    previous = stream;
  }
  return create(CompactStreamsSchema, {
    voters: voters.values().map(bytesIn),
    states: states.values().map(bytesIn),
    nodes: nodes.values(),
    entries: into.subarray(0, at),
  });
}

/** The entries share the values of the tables. Throws on invalid bytes. */
export function decodeCompactStreams(message: CompactStreams): StoredStream[] {
  const allVoters = message.voters.map(byteString);
  const states = message.states.map((bytes) => ({ bytes, text: byteString(bytes), factor: -1 }));
  const placements = message.nodes.map(placementIn);
  const reader = new FieldReader(message.entries);
  const streams: StoredStream[] = [];
  let id = 0;
  let createdMicros = 0;
  while (reader.hasMore) {
    const flags = reader.number();
    if (flags >= flagsEnd) throw new RangeError(`the entry after stream ${id} has the unknown flags ${flags}`);
    id += reader.number();
    createdMicros += (flags & flag.earlier ? -1 : 1) * reader.number();
    const name = reader.text();
    const voters = referred(allVoters, reader);
    const state = referred(states, reader);
    const nodes = referred(placements, reader);
    const isVerbatim = (flags & flag.verbatim) !== 0;
    if (state.factor < 0) state.factor = factorIn(state.bytes.subarray(isVerbatim ? checkpointPrefixBytes : 0));
    const parts = { voters, state: state.text, factor: state.factor, isVerbatim };
    const creation = new SplitCreation(name, flags & flag.startOffset ? reader.number() : 0, parts);
    const isDeleting = (flags & flag.deleting) !== 0;
    const stream: { -readonly [Key in keyof StoredStream]: StoredStream[Key] } =
      flags & flag.initialFactor
        ? { id, createdMicros, creation, nodes, isDeleting, hasInitialFactor: true }
        : { id, createdMicros, creation, nodes, isDeleting };
    if (flags & flag.lifetime) {
      stream.lifetime = {
        expiresAtMicros: reader.number(),
        idleTtlS: reader.number(),
        renewedMicros: reader.number(),
        hasExpired: (flags & flag.expired) !== 0,
      };
    }
    if (flags & flag.soleVoter) {
      const replica = referred(message.nodes, reader);
      stream.soleVoter = { replica, endIndex: reader.number(), number: reader.number() };
    }
    if (flags & flag.fork) stream.fork = readFork(reader, flags);
    streams.push(stream);
  }
  return streams;
}

/**
 * An upper bound for the size of an entry without its id, its time and its references, which depend on the other
 * entries. Renewals, marks and the start of a deletion don't change it.
 */
export function ownBytesOf({ creation, lifetime, soleVoter, fork }: StoredStream): number {
  const { name, startOffset, isVerbatim } = splitCreation(creation);
  let bytes = (fork || isVerbatim ? 2 : 1) + textBytes(name) + (startOffset > 0 ? varintBytes(startOffset) : 0);
  if (lifetime) bytes += varintBytes(lifetime.expiresAtMicros) + varintBytes(lifetime.idleTtlS) + numberMaxBytes;
  if (soleVoter) bytes += varintBytes(soleVoter.endIndex) + varintBytes(soleVoter.number);
  if (fork) {
    for (const value of numbersOf(fork)) bytes += varintBytes(value);
    for (const ancestor of fork.ancestors) bytes += textBytes(ancestor);
  }
  return bytes;
}

/** The size of a string with its length. */
export function textBytes({ length }: string): number {
  return varintBytes(length) + length;
}

/** Entries share their placements, so this has only a few keys. */
const placementTexts = new WeakMap<readonly string[], string>();

/** A placement as a value of `CompactStreams.nodes`. Node ids have no commas. */
export function placementText(nodes: readonly string[]): string {
  let text = placementTexts.get(nodes);
  if (text === undefined) {
    text = nodes.join(",");
    placementTexts.set(nodes, text);
  }
  return text;
}

export function placementIn(text: string): readonly string[] {
  return text === "" ? [] : text.split(",");
}

function flagsOf(stream: StoredStream, { startOffset, isVerbatim }: SplitCreation): number {
  const { isDeleting, hasInitialFactor, lifetime, soleVoter, fork } = stream;
  return (
    (isDeleting ? flag.deleting : 0) |
    (hasInitialFactor ? flag.initialFactor : 0) |
    (startOffset > 0 ? flag.startOffset : 0) |
    (lifetime ? flag.lifetime : 0) |
    (lifetime?.hasExpired ? flag.expired : 0) |
    (soleVoter ? flag.soleVoter : 0) |
    (fork ? flag.fork : 0) |
    (fork?.isAtEnd ? flag.atEnd : 0) |
    (fork?.isDraft ? flag.draft : 0) |
    (isVerbatim ? flag.verbatim : 0)
  );
}

function numbersOf({ sourceId, startOffset, endOffset, partialBytes, ancestors }: Fork): number[] {
  return [sourceId, startOffset, endOffset, partialBytes, ancestors.length];
}

function readFork(reader: FieldReader, flags: number): Fork {
  const ancestors: string[] = [];
  const fork = {
    ancestors,
    sourceId: reader.number(),
    startOffset: reader.number(),
    endOffset: reader.number(),
    partialBytes: reader.number(),
    isAtEnd: (flags & flag.atEnd) !== 0,
    isDraft: (flags & flag.draft) !== 0,
  };
  for (let left = reader.number(); left > 0; left--) ancestors.push(reader.text());
  return fork;
}

function referred<Value>(table: readonly Value[], reader: FieldReader): Value {
  const index = reader.number();
  const value = table[index];
  if (value === undefined) throw new RangeError(`an entry refers to value ${index} of a table of ${table.length}`);
  return value;
}

/** Numbers distinct values in the order of their first use. */
class Table {
  readonly #indexes = new Map<ByteString, number>();

  indexOf(value: ByteString): number {
    const index = this.#indexes.get(value) ?? this.#indexes.size;
    if (index === this.#indexes.size) this.#indexes.set(value, index);
    return index;
  }

  values(): ByteString[] {
    return [...this.#indexes.keys()];
  }
}
