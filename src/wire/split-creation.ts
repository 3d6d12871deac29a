/**
 * Batch 0 of a stream, split into the parts that many streams have in common. Its payload is 40 zeros, the name, the
 * voters, and the rest of the state.
 * @module
 */
import { varintBytes } from "../base/varint.ts";
import { type ByteString, byteString, FieldReader, writeByteString } from "./field-reader.ts";
import type { StoredCreation } from "./stored-stream.ts";
import { writeField } from "./write-fields.ts";

/** A checkpoint's payload starts with a prefix that `log/` writes: the term and digest of the previous batch. */
export const checkpointPrefixBytes = 40;

const tags = { name: 0x0a, voter: 0x12, settings: 0x1a, replicationFactor: 0x40 } as const;

export interface CreationParts {
  /** The fields `Checkpoint.voters`. */
  readonly voters: ByteString;
  /** The fields after them. */
  readonly state: ByteString;
  /** The `replication_factor` of the settings in `state`. */
  readonly factor: number;
  /** The payload has another layout than a node writes, so `state` is all of it. */
  readonly isVerbatim: boolean;
}

export class SplitCreation implements StoredCreation, CreationParts {
  readonly name: string;
  readonly startOffset: number;
  readonly voters: ByteString;
  readonly state: ByteString;
  readonly factor: number;
  readonly isVerbatim: boolean;

  constructor(name: string, startOffset: number, parts: CreationParts) {
    this.name = name;
    this.startOffset = startOffset;
    this.voters = parts.voters;
    this.state = parts.state;
    this.factor = parts.factor;
    this.isVerbatim = parts.isVerbatim;
  }

  get checkpointBytes(): number {
    const { name, voters, state, isVerbatim } = this;
    const headBytes = isVerbatim ? 0 : checkpointPrefixBytes + 1 + varintBytes(name.length) + name.length;
    return headBytes + voters.length + state.length;
  }

  /** Joins the parts into a new array. */
  get checkpoint(): Uint8Array {
    const { name, voters, state, isVerbatim } = this;
    const bytes = new Uint8Array(this.checkpointBytes);
    const at = isVerbatim
      ? 0
      : writeByteString(name, bytes, writeField(tags.name, name.length, bytes, checkpointPrefixBytes));
    writeByteString(state, bytes, writeByteString(voters, bytes, at));
    return bytes;
  }
}

/** Costs nothing for an entry of a node's catalogue, which is split already. */
export function splitCreation(creation: StoredCreation): SplitCreation {
  if (creation instanceof SplitCreation) return creation;
  const { name, startOffset, checkpoint } = creation;
  const head = new SplitCreation(name, 0, { voters: "", state: "", factor: 0, isVerbatim: false }).checkpoint;
  if (!head.every((byte, at) => byte === checkpoint[at])) {
    const factor = factorIn(checkpoint.subarray(checkpointPrefixBytes));
    return new SplitCreation(name, startOffset, {
      voters: "",
      state: byteString(checkpoint),
      factor,
      isVerbatim: true,
    });
  }
  const reader = new FieldReader(checkpoint, head.length);
  while (checkpoint[reader.at] === tags.voter) {
    reader.at += 1;
    reader.bytes();
  }
  const state = checkpoint.subarray(reader.at);
  const voters = byteString(checkpoint.subarray(head.length, reader.at));
  const parts = { voters, state: byteString(state), factor: factorIn(state), isVerbatim: false };
  return new SplitCreation(name, startOffset, parts);
}

/** The replication factor in the fields of a `Checkpoint`. */
export function factorIn(fields: Uint8Array): number {
  const settings = readerAt(fields, tags.settings)?.bytes();
  return (settings && readerAt(settings, tags.replicationFactor)?.number()) ?? 0;
}

/** A reader at the value of a field. The messages that it searches have only varints and fields with a length. */
function readerAt(message: Uint8Array, wanted: number): FieldReader | undefined {
  const reader = new FieldReader(message);
  while (reader.hasMore) {
    const tag = reader.number();
    if (tag === wanted) return reader;
    if ((tag & 7) === 0) reader.number();
    else reader.bytes();
  }
  return undefined;
}
