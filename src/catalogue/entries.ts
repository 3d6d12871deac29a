/**
 * Keeps the entries of the catalogue small in memory, and knows their size in a checkpoint. Both follow from the same
 * tables: entries share their placements and the parts of their batch 0, in memory as in the compact form.
 * @module
 */
import { varintBytes } from "../base/varint.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { ownBytesOf, placementText, textBytes } from "../wire/compact-streams.ts";
import { SplitCreation, splitCreation } from "../wire/split-creation.ts";

/**
 * Maximum size of all stream entries in a checkpoint of `_meta`, which is a batch of at most 8 MiB. The access policy
 * and the tokens have their own limits, and 32 KB are left for `Catalogue.chosen` and for streams that move to nodes
 * with longer names.
 */
export const catalogueMaxBytes = 7_700_000;

/** The tags and lengths of `Catalogue.compact_streams` and of its `entries`, and the time of the first entry. */
const compactFixedBytes = 18;
/** The default number of replicas of a stream in a cluster. */
const usualNodes = 3;
/** The length of generated node ids. */
const usualNodeIdBytes = 16;

export class CatalogueEntries {
  /** An upper bound for the size of the entries as `StreamEntry` messages. */
  plainBytes = 0;
  readonly #voters = new SharedValues();
  readonly #states = new SharedValues();
  readonly #nodes = new SharedValues();
  /** By their text. */
  readonly #placements = new Map<string, readonly string[]>();
  #count = 0;
  #soleVoters = 0;
  #ownBytes = 0;
  /** The entry with the highest id so far. It may have been deleted. */
  #last: Pick<StoredStream, "id" | "createdMicros"> | undefined;
  /** The sum of the differences between the times of neighbouring entries. A deletion can't increase it. */
  #spanMicros = 0;

  /** An upper bound for the size of the entries in the compact form. */
  get compactBytes(): number {
    const [count, voters, states, nodes] = [this.#count, this.#voters, this.#states, this.#nodes];
    const differences = varintsMaxBytes(count, this.#last?.id ?? 0) + varintsMaxBytes(count, this.#spanMicros);
    // Moves add placements after a stream was admitted, so there is room for 16,384 of them from the start.
    const nodesReference = Math.max(nodes.referenceBytes, 2);
    const references = count * (voters.referenceBytes + states.referenceBytes + nodesReference);
    const tables = voters.bytes + states.bytes + nodes.bytes;
    return compactFixedBytes + this.#ownBytes + differences + references + this.#soleVoters * nodesReference + tables;
  }

  /**
   * Counts an entry, and returns its equal that uses the shared values. A new entry must have the highest id so far.
   */
  add(entry: StoredStream): StoredStream {
    const stream = this.#shared(entry);
    this.#tally(stream, 1);
    const last = this.#last ?? stream;
    if (stream.id >= last.id) {
      this.#spanMicros += Math.abs(stream.createdMicros - last.createdMicros);
      this.#last = stream;
    }
    return stream;
  }

  remove(stream: StoredStream): void {
    this.#tally(stream, -1);
    const text = placementText(stream.nodes);
    if (!this.#nodes.has(text)) this.#placements.delete(text);
  }

  #shared(stream: StoredStream): StoredStream {
    const text = placementText(stream.nodes);
    const nodes = this.#placements.get(text) ?? stream.nodes;
    if (nodes === stream.nodes) this.#placements.set(text, nodes);
    if (stream.creation instanceof SplitCreation) return nodes === stream.nodes ? stream : { ...stream, nodes };
    const { name, startOffset, voters, state, factor, isVerbatim } = splitCreation(stream.creation);
    const parts = { voters: this.#voters.shared(voters), state: this.#states.shared(state), factor, isVerbatim };
    return { ...stream, nodes, creation: new SplitCreation(name, startOffset, parts) };
  }

  #tally(stream: StoredStream, sign: 1 | -1): void {
    const { voters, state } = splitCreation(stream.creation);
    this.#count += sign;
    this.plainBytes += sign * plainBytesOf(stream);
    this.#ownBytes += sign * ownBytesOf(stream);
    this.#voters.use(voters, sign);
    this.#states.use(state, sign);
    this.#nodes.use(placementText(stream.nodes), sign);
    if (stream.soleVoter === undefined) return;
    this.#soleVoters += sign;
    this.#nodes.use(stream.soleVoter.replica, sign);
  }
}

/** One table of the compact form. A value stays as long as an entry uses it. */
class SharedValues {
  /** The size of the table. */
  bytes = 0;
  readonly #values = new Map<string, { readonly value: string; uses: number }>();

  get referenceBytes(): number {
    return varintBytes(this.#values.size);
  }

  has(value: string): boolean {
    return this.#values.has(value);
  }

  /** An equal string that is in memory already, if there is one. */
  shared(value: string): string {
    return this.#values.get(value)?.value ?? value;
  }

  use(value: string, sign: 1 | -1): void {
    const known = this.#values.get(value);
    if (known) known.uses += sign;
    if (known && known.uses > 0) return;
    if (known) this.#values.delete(value);
    else this.#values.set(value, { value, uses: 1 });
    this.bytes += sign * (1 + textBytes(value));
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
