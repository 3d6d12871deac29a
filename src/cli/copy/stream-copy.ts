/**
 * Copies one stream. The target is the checkpoint: each append names the fence and the expected offset, so a repeated
 * or late append stores nothing. After any failure, the copy continues at the target's end.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { sameBytes } from "../../base/bytes.ts";
import { isAboutRecords, type RequestError } from "../../client/common/errors.ts";
import { noDigest } from "../../client/read/reader.ts";
import { recordsWithin } from "../../model/records.ts";
import { toCloseReason, unlessDone } from "../../wire/close-reason.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { CommandError } from "../common/exit.ts";
import { fenceOf, originOf } from "./fence.ts";
import { type Records, readRecords, split } from "./records.ts";
import { hasReason, SideError } from "./side.ts";
import { type CopyContext, deleteHint, openTarget, otherHistory } from "./target.ts";

/**
 * The target, as this process has last seen or changed it. A follower keeps one for each stream, so it has no part of a
 * response, which would keep all of that response in memory.
 */
interface Target extends Pick<Stream, "id" | "fence" | "closed"> {
  readonly batchMaxBytes: number;
  readonly hasIdleTtl: boolean;
  /** See `snapshotKey`. */
  snapshot: string | undefined;
  /** The source's digest at the target's end. Empty until the first read. */
  digest: Uint8Array;
  /** That of the source, when `openTarget` compared the settings. */
  readonly settingsVersion: bigint;
}

const smallStreamMaxBytes = 256 << 10;

export class StreamCopy {
  readonly name: string;
  /** The target's next offset, as far as it is known. */
  end = 0n;
  /** What the source had at the last try. Undefined unless it has an idle lifetime, which a read would renew. */
  idleContent: string | undefined;
  readonly #context: CopyContext;
  #target: Target | undefined;

  constructor(context: CopyContext, name: string) {
    this.#context = context;
    this.name = name;
  }

  /** The id of the fenced target, after a successful `catchUp`. */
  get targetId(): bigint | undefined {
    return this.#target?.id;
  }

  /**
   * Copies what the source has now, and returns its description.
   * @param latestDigest From a brief description, which includes all acknowledged records.
   * @throws {CommandError}
   */
  async catchUp(latestDigest?: Uint8Array): Promise<Stream> {
    const source = await this.#describeSource(latestDigest);
    if ((source.archive?.totalBytes ?? source.storedBytes) <= smallStreamMaxBytes) return await this.#copy(source);
    const { largeStreams } = this.#context;
    const mustWait = largeStreams.isFull;
    await largeStreams.acquire();
    try {
      // Retention may have trimmed the source during the wait.
      return await this.#copy(mustWait ? await this.#describeSource(latestDigest) : source);
    } finally {
      largeStreams.release();
    }
  }

  /** The source's description, if it has an idle lifetime and has not changed since the last try. */
  async sourceIfIdle(): Promise<Stream | undefined> {
    if (this.idleContent === undefined) return undefined;
    const source = await this.#context.source.describe(this.name);
    return idleContentOf(source) === this.idleContent ? source : undefined;
  }

  async #copy(source: Stream): Promise<Stream> {
    const { follows } = this.#context;
    const known = this.#target;
    this.#target = undefined;
    this.idleContent = idleContentOf(source);
    const isKnown = known !== undefined && this.#mayContinue(known, source);
    const target = isKnown ? known : await this.#open(source);
    if (target === undefined) return source;
    const start = this.end;
    try {
      await this.#copySnapshot(source, target);
      await this.#copyRecords(source, target, source.highWatermark);
      if (source.closed && !target.closed) await this.#close(source, target);
      // Readers keep the source alive, so its copy needs a read too.
      if (isKnown && this.end === start && target.hasIdleTtl) await this.#context.target.describeLatest(this.name);
    } catch (error) {
      if (isKnown && hasReason(error, "STREAM_NOT_FOUND", "STREAM_REPLACED"))
        return await this.#copy(await this.#describeSource());
      throw hasReason(error, "HISTORY_CHANGED") ? otherHistory(this.end) : error;
    }
    if (target.closed && !source.closed && !follows)
      throw new CommandError(`the target is closed, but the source is not. ${deleteHint}.`);
    this.#target = target;
    return source;
  }

  /** A single pass must get all acknowledged records. It asks the leader only if necessary, because that wakes the stream. */
  async #describeSource(latestDigest?: Uint8Array): Promise<Stream> {
    const { source: side, follows } = this.#context;
    if (follows) return await side.describe(this.name);
    const described = latestDigest && (await side.describe(this.name));
    return described && sameBytes(described.digest, latestDigest) ? described : await side.describeLatest(this.name);
  }

  /** Without a digest, new records must wait until `openTarget` has compared the two streams. */
  #mayContinue({ fence, digest, settingsVersion }: Target, source: Stream): boolean {
    const isChecked = digest.length > 0 || source.highWatermark <= this.end;
    return isChecked && settingsVersion === source.settingsVersion && sameBytes(fence, fenceOf(originOf(source)));
  }

  async #open(source: Stream): Promise<Target | undefined> {
    const stream = await openTarget(this.#context, source);
    if (stream === undefined) return undefined;
    this.end = stream.highWatermark;
    return {
      id: stream.id,
      fence: new Uint8Array(stream.fence),
      closed: stream.closed,
      batchMaxBytes: Number(stream.settings?.batchMaxBytes) || Number.POSITIVE_INFINITY,
      hasIdleTtl: Boolean(stream.settings?.idleTtlS),
      snapshot: snapshotKey(stream),
      digest: noDigest,
      settingsVersion: source.settingsVersion,
    };
  }

  /** Saves the snapshot as soon as its records are there. Later, the target's retention may have passed it. */
  async #copySnapshot(source: Stream, target: Target): Promise<void> {
    const { name } = this;
    if (!source.snapshot || snapshotKey(source) === target.snapshot) return;
    const { snapshot, contentType, value } = await this.#context.source.call(({ streams }, options) =>
      streams.getSnapshot({ name, streamId: source.id, linearizable: true }, options),
    );
    if (snapshot === undefined) return;
    await this.#copyRecords(source, target, snapshot.offset);
    const request = { name, streamId: target.id, offset: snapshot.offset, contentType, value };
    const saved = await this.#context.target.call(({ streams }, options) => streams.setSnapshot(request, options));
    target.snapshot = snapshotKey(saved);
  }

  async #copyRecords(source: Stream, target: Target, end: bigint): Promise<void> {
    const read = (start: bigint, digest: Uint8Array) => {
      if (start >= end) return undefined;
      const reading = readRecords(this.#context.source, source, { start, end, digest }).catch((error: unknown) => {
        if (!hasReason(error, "BELOW_LOG_START")) throw error;
        const why = `the source has trimmed the records from offset ${start} on before they were copied`;
        throw new CommandError(`${why}. ${deleteHint}.`);
      });
      // Nobody awaits the read if the append before it fails.
      reading.catch(() => {});
      return reading;
    };
    for (let reading = read(this.end, target.digest); reading !== undefined;) {
      const records = await reading;
      reading = read(this.end + BigInt(records.count), records.digest);
      await this.#append(target, records);
      target.digest = new Uint8Array(records.digest);
    }
  }

  /** The limits of the target's nodes are not known, so rejected records are sent again in halves. */
  async #append(target: Target, records: Records): Promise<void> {
    if (records.count === 0) return;
    const { target: side, copied, differs } = this.#context;
    const inParts = async (firstCount: number) => {
      for (const part of split(records, firstCount)) await this.#append(target, part);
    };
    const { id: streamId, fence, batchMaxBytes } = target;
    if (records.count > 1 && records.timed.length > batchMaxBytes)
      return await inParts(recordsWithin(records.timed, batchMaxBytes).records);
    const request = { stream: this.name, streamId, fence, expectedOffset: this.end, batch: records.timed };
    try {
      await side.call(({ log }, options) => log.append(request, options));
    } catch (error) {
      if (!(error instanceof SideError && mayAcceptLess(error.failure))) throw error;
      if (records.count > 1) return await inParts(records.count >> 1);
      if (records.timed.length === records.stored.length)
        throw new CommandError(`the record at offset ${this.end} was rejected ${error.message}`);
      await this.#append(target, { ...records, timed: records.stored });
      return differs(this.name, "lacks the append times of records that would be too large with them");
    }
    this.end += BigInt(records.count);
    copied.records += records.count;
    copied.bytes += records.timed.length;
  }

  async #close(source: Stream, target: Target): Promise<void> {
    if (source.highWatermark < this.end) throw otherHistory(this.end);
    const reason = toCloseReason(source.closeReason);
    // Only a cluster can close a stream as abandoned.
    const closeReason = unlessDone(reason === "abandoned" ? "failed" : reason);
    const request = {
      name: this.name,
      streamId: target.id,
      fence: target.fence,
      expectedOffset: this.end,
      closeReason,
    };
    await this.#context.target.call(({ streams }, options) => streams.closeStream(request, options));
    target.closed = true;
  }
}

function idleContentOf(source: Stream): string | undefined {
  const { id, highWatermark, closed, settings, settingsVersion } = source;
  if (!settings?.idleTtlS) return undefined;
  return [id, originOf(source).branchedMicros, highWatermark, closed, snapshotKey(source), settingsVersion].join();
}

/** Equal snapshots have equal keys. */
function snapshotKey({ snapshot }: Pick<Stream, "snapshot">): string | undefined {
  return snapshot && [snapshot.offset, snapshot.hash].join();
}

/** A proxy's limit on bodies has no detail. */
function mayAcceptLess(failure: RequestError): boolean {
  return isAboutRecords(failure) || (failure.code === Code.ResourceExhausted && failure.detail === undefined);
}
