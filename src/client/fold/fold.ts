/**
 * Folds a stream into a state: loads the snapshot, applies the records after it, and follows.
 * Every read starts at the offset that the state has reached, so a trim can't leave a hole.
 * @module
 */
import { Code } from "@connectrpc/connect";
import type { CloseReason } from "../../model/close-reason.ts";
import type { GetSnapshotRequest, GetSnapshotResponse } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { checkWhole } from "../common/arguments.ts";
import type { Codec } from "../common/codec.ts";
import { checkOpen, hasLostRecords, inContext, isTokenFailure, mayBeStarting, RequestError } from "../common/errors.ts";
import { backoffMs, patientTriesMax, pause, retryDelays, whenAdmitted } from "../common/retry.ts";
import { uncompressed } from "../read/encoding-choice.ts";
import { atOffset, slowLinkMaxMs } from "../read/reader.ts";
import { type ReadRecord, RecordReader } from "../read/stored-record.ts";
import { partsOf, type ReadContext, type StreamReadOptions, waitForStream } from "../read/stream-read.ts";
import { type Folded, Progress } from "./progress.ts";

/** Defines how records become a state. */
export interface Fold<State, Value> {
  /** Returns a new state for an empty stream. If you pass an object instead, it is copied through `codec`. */
  readonly initial: (() => State) | State;
  /** Returns the next state, or changes `state` and returns nothing. An object can't become a number or boolean. */
  // biome-ignore lint/suspicious/noConfusingVoidType: functions such as Y.applyUpdate return void
  readonly apply: (state: State, record: ReadRecord<Value>) => NoInfer<State | void | Promise<State | void>>;
  /** The codec of snapshots. */
  readonly codec: Codec<State>;
}

/** The read options that can't leave out records unnoticed. */
export type FoldReadOptions = Omit<
  StreamReadOptions,
  "from" | "to" | "limit" | "cursor" | "onCommitError" | "ifDeleted" | "onCaughtUp"
>;

export interface FoldOptions<State, Value> extends Fold<State, Value>, FoldReadOptions {}

/** Limit on consecutive loads that a trim or a restore overtakes. */
const reloadsMax = 10;

/** Clears the options that a fold sets for each read, and those that could leave out records. */
const plainRead = { follow: false, linearizable: false, after: undefined, limit: undefined, ifDeleted: undefined };

/** @throws {RequestError} */
export async function* foldRecords<State, Value>(
  context: ReadContext<Value>,
  options: FoldOptions<State, Value>,
): AsyncGenerator<Folded<State>, void> {
  const { name, closed } = context;
  checkOpen(closed, `fold "${name}"`);
  if (!options.apply || !options.codec?.decode) throw new TypeError(`Cannot fold "${name}": give apply and codec`);
  checkWhole(options.waitForStreamMs ?? 0, "waitForStreamMs");
  const { signal, stop } = closed.listen(options.signal);
  const removeReader = options.follow && context.tails ? context.tokens?.addReader(name) : undefined;
  try {
    const closeReason = yield* statesOf(context, options, signal);
    if (closeReason && !signal.aborted) await options.onClose?.(closeReason);
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    stop();
    removeReader?.();
  }
}

/** Loads and reads, and starts again after a failure that another load may get past. */
async function* statesOf<State, Value>(
  context: ReadContext<Value>,
  options: FoldOptions<State, Value>,
  signal: AbortSignal,
): AsyncGenerator<Folded<State>, CloseReason | undefined> {
  const { follow, after, waitForStreamMs } = options;
  const records = new RecordReader(context.name, context.codec, options);
  const delayAfter = retryDelays(patientTriesMax);
  const headers = options.compress === false ? uncompressed : {};
  let { streamId } = options;
  let mayWait = options.ifMissing === "wait" || waitForStreamMs !== undefined;
  let progress: Progress<State> | undefined;
  let closeReason: CloseReason | undefined;
  let reloads = 0;
  /** The offset at which the last read found its records trimmed. */
  let trimmedAt: number | undefined;
  let isStale = false;
  const onStaleness = (why: RequestError | undefined) => {
    isStale = why !== undefined;
    return options.onStaleness?.(why);
  };

  async function* read(
    into: Progress<State>,
    how: StreamReadOptions,
    yieldsParts: boolean,
    checkedAbove = 0,
  ): AsyncGenerator<Folded<State>, void> {
    const origin = { start: atOffset(into.nextOffset), streamId, previousDigest: into.digest, checkedAbove };
    for await (const part of partsOf(context, origin, { ...options, ...plainRead, ...how }, signal)) {
      ({ streamId, closeReason } = part);
      await into.advance(part, records, options.apply, signal);
      if (yieldsParts && part.nextOffset > part.startOffset) yield into.folded();
    }
  }

  for (let failures = 0; ;) {
    try {
      // A lagging node may lack the snapshot that allowed a trim. Only then does the reload need a leader.
      const atLeastOffset = trimmedAt === undefined ? undefined : BigInt(trimmedAt + 1);
      const linearizable = options.linearizable || (reloads > 0 && !atLeastOffset);
      const found = await getSnapshot(context, { streamId, linearizable, atLeastOffset }, { signal, headers });
      streamId ??= found?.streamId;
      // A snapshot that was just loaded needs no check, so a trim to its offset causes no reload.
      let loadedOffset = 0;
      if (!progress || Number(found?.snapshot?.offset ?? 0) > progress.nextOffset) {
        progress = await load(context.name, options, found);
        loadedOffset = progress.nextOffset;
      }
      // The read may reach a node that lags behind the one that has just answered.
      const nextOffset = Math.max(Number(found?.highWatermark ?? 0), after?.nextOffset ?? 0);
      const freshness = found ? { after: { nextOffset } } : { after, linearizable };
      // A snapshot at the end is shown before the first read. Only a read reports a close.
      const isCurrent = found && loadedOffset >= nextOffset && (follow || !options.onClose);
      if (!isCurrent) yield* read(progress, freshness, false, loadedOffset);
      signal.throwIfAborted();
      [reloads, failures, trimmedAt] = [0, 0, undefined];
      // The read that reported an outage has ended, so it can't report the recovery.
      if (isStale) Promise.resolve(undefined).then(onStaleness).catch(console.error);
      yield progress.folded();
      if (isCurrent && follow) yield* read(progress, freshness, true);
      // Without `after`: a restored stream may never reach that offset again.
      if (follow && !closeReason) yield* read(progress, { follow, onStaleness }, true);
      return closeReason;
    } catch (error) {
      if (!(error instanceof RequestError) || progress?.isApplying || signal.aborted) throw error;
      const cannot = (why: string) => inContext(`Cannot fold "${context.name}", because ${why}`, error);
      if (error.reason === "BELOW_LOG_START" || hasLostRecords(error)) {
        if (hasLostRecords(error)) progress = undefined;
        else if (trimmedAt === progress?.nextOffset) throw cannot("no snapshot covers its deleted records");
        trimmedAt = progress?.nextOffset;
        if (++reloads > reloadsMax) throw cannot(`it lost records during ${reloadsMax} reloads in a row`);
      } else if (mayWait && streamId === undefined && (error.reason === "STREAM_NOT_FOUND" || mayBeStarting(error))) {
        mayWait = false;
        await waitForStream(context, signal, after ? 0 : waitForStreamMs, waitForStreamMs === undefined);
      } else if (follow && (progress || reloads > 0 || error.reason === "NOT_READY") && mayBeStarting(error)) {
        if (!isStale) Promise.resolve(error).then(onStaleness).catch(console.error);
        await pause(Math.max(error.retryAfterMs, backoffMs(failures++)), signal);
      } else {
        const delayMs = delayAfter(error);
        if (!error.isPassing || isTokenFailure(error) || delayMs === undefined) throw error;
        await pause(delayMs, signal);
      }
    }
  }
}

/** Undefined if the stream seems empty, or the node is too old to know snapshots. */
async function getSnapshot(
  { client, name }: ReadContext<unknown>,
  wanted: Pick<GetSnapshotRequest, "streamId" | "linearizable" | "atLeastOffset">,
  { signal, headers }: { readonly signal: AbortSignal; readonly headers: Record<string, string> },
): Promise<GetSnapshotResponse | undefined> {
  const request = { name, ...wanted };
  const send = () => client.streams.getSnapshot(request, { signal, headers, timeoutMs: slowLinkMaxMs });
  const found = await whenAdmitted(send, signal).catch((error: RequestError) => {
    if (error.code !== Code.Unimplemented) throw error;
  });
  // A response that was cut between two fields still parses. The high watermark follows the value, and without it only
  // a read can tell whether the stream is empty.
  return found?.highWatermark ? found : undefined;
}

async function load<State, Value>(
  name: string,
  { initial, codec }: Fold<State, Value>,
  found: GetSnapshotResponse | undefined,
): Promise<Progress<State>> {
  if (found?.snapshot) {
    try {
      return new Progress(await codec.decode(found.value), found);
    } catch (cause) {
      // While all records exist, a replay gives the state, and the next save replaces the bad snapshot.
      if (found.logStart > 0) {
        const why = cause instanceof Error ? cause.message : String(cause);
        throw new TypeError(`Cannot decode the snapshot of stream "${name}": ${why}`, { cause });
      }
    }
  }
  if (typeof initial === "function") return new Progress(await (initial as () => State)());
  if (typeof initial !== "object" || initial === null) return new Progress(initial);
  return new Progress(await codec.decode(new Uint8Array(await codec.encode(initial))));
}
