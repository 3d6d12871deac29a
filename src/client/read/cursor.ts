/**
 * Cursors: named positions in streams, stored by the cluster.
 * @module
 */
import { fromPosition } from "../../wire/position.ts";
import { checkWhole } from "../common/arguments.ts";
import type { NodeClient } from "../common/client.ts";
import { isDiskFull, toRequestError } from "../common/errors.ts";
import { toPosition } from "../common/position.ts";
import { pause, responseMaxMs, whenAnswered, whenStarted } from "../common/retry.ts";
import type { PendingWork } from "../common/sharing.ts";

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

/** Minimum interval between the commits of a reader. A reader also commits when it ends. */
const commitEveryMs = 3_000;

/** State that the committers of a reader share. */
export interface CommitContext {
  /** Has a committer's work while it has an offset to commit. Closing the client waits for that work. */
  readonly committing: PendingWork;
  /** The reader's signal. When it aborts, the offset is committed at once. */
  readonly signal: AbortSignal;
}

/** Commits a reader's position in the background. */
export class Committer {
  readonly #send: (offset: number, conditions: CommitConditions) => Promise<void>;
  readonly #context: CommitContext;
  readonly #onIdle: () => void;
  readonly #ended = new AbortController();
  #committed = 0;
  #done = 0;
  #streamId = 0n;
  #digest: Uint8Array | undefined;
  #isCommitting = false;
  #loop: Promise<void> | undefined;
  #failure: unknown;

  /**
   * @param send Commits an offset.
   * @param onIdle Called when the commits have caught up with the processed records.
   */
  constructor(
    send: (offset: number, conditions: CommitConditions) => Promise<void>,
    context: CommitContext,
    onIdle = () => {},
  ) {
    this.#send = send;
    this.#context = context;
    this.#onIdle = onIdle;
  }

  /** Marks all records below this offset as processed. @throws {RequestError} An earlier commit was rejected. */
  done(offset: number, streamId: bigint, digest: Uint8Array): void {
    if (this.#failure !== undefined) throw this.#failure;
    this.#done = offset;
    this.#streamId = streamId;
    this.#digest = digest;
    if (!this.#isCommitting) this.#loop = this.#context.committing.add(this.#commit());
  }

  /** Commits the final offset, and resolves when it is durable. @throws {RequestError} The commit failed. */
  async end(): Promise<void> {
    this.#ended.abort();
    await this.#loop;
    if (this.#failure !== undefined) throw this.#failure;
  }

  /** Never rejects. */
  async #commit(): Promise<void> {
    this.#isCommitting = true;
    const ended = AbortSignal.any([this.#context.signal, this.#ended.signal]);
    while (this.#committed !== this.#done && this.#failure === undefined) {
      await pause(commitEveryMs, ended, true);
      const [offset, { aborted: isLast }] = [this.#done, ended];
      try {
        await this.#send(offset, { streamId: this.#streamId, previousDigest: this.#digest });
        this.#committed = offset;
      } catch (error) {
        // Ignore a transient failure: reading continues, and a later commit includes this offset.
        const failure = toRequestError(error);
        if (isLast || !(failure.isPassing || isDiskFull(failure))) this.#failure = error;
      }
    }
    this.#isCommitting = false;
    if (this.#failure === undefined) this.#onIdle();
  }
}
