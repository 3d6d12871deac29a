/**
 * Copies one stream. The target is the checkpoint: each append names the fence and the expected offset, so a repeated
 * or late append stores nothing. After any failure, the copy continues at the target's end.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { sameBytes } from "../../base/bytes.ts";
import { isAboutRecords, type RequestError } from "../../client/common/errors.ts";
import { recordsWithin } from "../../model/records.ts";
import { toCloseReason, unlessDone } from "../../wire/close-reason.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { CommandError } from "../common/exit.ts";
import { fenceOf, originOf } from "./fence.ts";
import { type Records, readRecords, split } from "./records.ts";
import { hasReason, SideError } from "./side.ts";
import { type CopyContext, deleteHint, openTarget, otherHistory } from "./target.ts";

/** The target, as this process has last seen or changed it. */
interface Target {
  readonly stream: Stream;
  /** The source's digest at the target's end. Empty until the first read. */
  digest: Uint8Array;
  /** That of the source, when `openTarget` compared the settings. */
  readonly settingsVersion: bigint;
}

export class StreamCopy {
  readonly name: string;
  /** The target's next offset, as far as it is known. */
  end = 0n;
  readonly #context: CopyContext;
  #target: Target | undefined;

  constructor(context: CopyContext, name: string) {
    this.#context = context;
    this.name = name;
  }

  /** The fenced target, after a successful `catchUp`. */
  get target(): Stream | undefined {
    return this.#target?.stream;
  }

  /** Copies what the source has now, and returns its description. @throws {CommandError} */
  async catchUp(): Promise<Stream> {
    const { source: side, follows } = this.#context;
    const known = this.#target;
    this.#target = undefined;
    const source = await (follows ? side.describe(this.name) : side.describeLatest(this.name));
    const isKnown = known !== undefined && mayContinue(known, source);
    const stream = isKnown ? known.stream : await openTarget(this.#context, source);
    if (stream === undefined) return source;
    const target = isKnown ? known : { stream, digest: new Uint8Array(0), settingsVersion: source.settingsVersion };
    const start = stream.highWatermark;
    this.end = start;
    try {
      await this.#copySnapshot(source, target);
      await this.#copyRecords(source, target, source.highWatermark);
      if (source.closed && !stream.closed) await this.#close(source, stream);
      // Readers keep the source alive, so its copy needs a read too.
      if (isKnown && this.end === start && stream.settings?.idleTtlS)
        await this.#context.target.describeLatest(this.name);
    } catch (error) {
      if (isKnown && hasReason(error, "STREAM_NOT_FOUND", "STREAM_REPLACED")) return await this.catchUp();
      throw hasReason(error, "HISTORY_CHANGED") ? otherHistory(stream) : error;
    }
    if (stream.closed && !source.closed && !follows)
      throw new CommandError(`the target is closed, but the source is not. ${deleteHint}.`);
    this.#target = target;
    return source;
  }

  /** Saves the snapshot as soon as its records are there. Later, the target's retention may have passed it. */
  async #copySnapshot(source: Stream, target: Target): Promise<void> {
    const { name } = this;
    const [wanted, found] = [source.snapshot, target.stream.snapshot];
    if (!wanted || (wanted.offset === found?.offset && sameBytes(wanted.hash, found.hash))) return;
    const { snapshot, contentType, value } = await this.#context.source.call(({ streams }, options) =>
      streams.getSnapshot({ name, streamId: source.id, linearizable: true }, options),
    );
    if (snapshot === undefined) return;
    await this.#copyRecords(source, target, snapshot.offset);
    const request = { name, streamId: target.stream.id, offset: snapshot.offset, contentType, value };
    const saved = await this.#context.target.call(({ streams }, options) => streams.setSnapshot(request, options));
    target.stream.snapshot = saved.snapshot;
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
      await this.#append(target.stream, records);
      target.digest = records.digest;
    }
  }

  /** The limits of the target's nodes are not known, so rejected records are sent again in halves. */
  async #append(target: Stream, records: Records): Promise<void> {
    if (records.count === 0) return;
    const { target: side, copied, differs } = this.#context;
    const inParts = async (firstCount: number) => {
      for (const part of split(records, firstCount)) await this.#append(target, part);
    };
    const maxBytes = Number(target.settings?.batchMaxBytes) || Number.POSITIVE_INFINITY;
    if (records.count > 1 && records.timed.length > maxBytes)
      return await inParts(recordsWithin(records.timed, maxBytes).records);
    const { id: streamId, fence } = target;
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
    target.highWatermark = this.end;
    copied.records += records.count;
    copied.bytes += records.timed.length;
  }

  async #close(source: Stream, target: Stream): Promise<void> {
    if (source.highWatermark < this.end) throw otherHistory(target);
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

/** Without a digest, new records must wait until `openTarget` has compared the two streams. */
function mayContinue({ stream, digest, settingsVersion }: Target, source: Stream): boolean {
  const isChecked = digest.length > 0 || source.highWatermark <= stream.highWatermark;
  return isChecked && settingsVersion === source.settingsVersion && sameBytes(stream.fence, fenceOf(originOf(source)));
}

/** A proxy's limit on bodies has no detail. */
function mayAcceptLess(failure: RequestError): boolean {
  return isAboutRecords(failure) || (failure.code === Code.ResourceExhausted && failure.detail === undefined);
}
