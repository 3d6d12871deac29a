/**
 * Cursors: named positions in streams, stored by the cluster.
 * @module
 */
import { fromPosition } from "../../wire/position.ts";
import { checkWhole } from "../common/arguments.ts";
import type { NodeClient } from "../common/client.ts";
import { toPosition } from "../common/position.ts";
import { responseMaxMs, whenAnswered, whenStarted } from "../common/retry.ts";

/** Conditions that the stream must still meet for a commit to succeed. */
export interface CommitConditions {
  readonly streamId?: bigint | undefined;
  readonly previousDigest?: Uint8Array | undefined;
}

/** A named position in a stream. It moves only forward. */
export class Cursor {
  readonly name: string;
  readonly #client: NodeClient;
  readonly #stream: string;

  constructor(client: NodeClient, stream: string, name: string) {
    this.#client = client;
    this.#stream = stream;
    this.name = name;
  }

  /** The offset after the last processed record. Undefined if nothing was committed. */
  async get(): Promise<number | undefined> {
    return (await this.find())?.offset;
  }

  /**
   * Marks all records below this offset as processed, and resolves when that is durable. Does nothing if the cursor has
   * already reached the offset.
   * @param options.previousDigest Commit only if the stream still has this digest before the offset.
   */
  async commit(offset: number, options: CommitConditions = {}): Promise<void> {
    checkWhole(offset, "offset");
    const { streamId, previousDigest } = options;
    const request = { stream: this.#stream, streamId, cursor: this.name, offset: fromPosition(offset), previousDigest };
    await whenAnswered(() => this.#client.consumers.commitCursor(request, { timeoutMs: responseMaxMs }));
  }

  /** Like `get`, but also returns the id of the stream that the offset belongs to, and its digest if it has one. */
  async find(
    signal?: AbortSignal,
  ): Promise<(CommitConditions & { readonly offset: number; readonly streamId: bigint }) | undefined> {
    const request = { stream: this.#stream, cursor: this.name };
    const options = { ...(signal && { signal }), timeoutMs: responseMaxMs };
    const { cursor } = await whenStarted(() => this.#client.consumers.getCursor(request, options), signal);
    if (cursor === undefined) return undefined;
    const { offset, streamId, previousDigest } = cursor;
    return { offset: toPosition(offset, "offset"), streamId, ...(previousDigest && { previousDigest }) };
  }
}
