/**
 * Stores a state as the snapshot of its stream.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { isBytes } from "../append/new-record.ts";
import type { Codec } from "../common/codec.ts";
import { checkOpen, inContext, type RequestError } from "../common/errors.ts";
import { responseMaxMs, whenAnswered } from "../common/retry.ts";
import { slowLinkMaxMs } from "../read/reader.ts";
import { parsePosition } from "../read/stored-record.ts";
import type { ReadContext } from "../read/stream-read.ts";
import { Progress } from "./progress.ts";

export interface SaveSnapshotOptions<State> {
  /** The position of the last record in the state, from `fold` or `read`. */
  readonly position: string | undefined;
  readonly codec: Codec<State, unknown>;
  /** Media type of the encoded state. */
  readonly contentType?: string | undefined;
  /** Then delete the records below the previous snapshot. Readers that are slightly behind need the later ones. */
  readonly trim?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** @throws {RequestError} */
export async function saveSnapshot<State>(
  { client: { streams }, name, closed }: ReadContext<unknown>,
  state: State,
  options: SaveSnapshotOptions<State>,
): Promise<boolean> {
  const { position, codec, contentType = "" } = options;
  const call = `save a snapshot of "${name}"`;
  checkOpen(closed, call);
  if (!("position" in options && codec?.encode)) throw new TypeError(`Cannot ${call}: give position and codec`);
  if (position === undefined) return false;
  let { start, streamId, previousDigest } = parsePosition(position);
  let offset = Number(start.value);
  const progress = Progress.of(state);
  // The fold may have changed the state in place since it yielded this position.
  if (progress && progress.streamId === streamId && progress.nextOffset >= offset) {
    if (progress.isApplying) {
      throw new TypeError(`Cannot ${call}: apply has not finished with this state. Save inside the fold's loop`);
    }
    if (progress.nextOffset > offset) [offset, previousDigest] = [progress.nextOffset, progress.digest];
  }
  const encoding = codec.encode(state);
  const encoded = encoding instanceof Promise ? await encoding : encoding;
  if (!isBytes(encoded)) throw new TypeError(`Cannot ${call}: the codec has not returned a Uint8Array`);
  if (Object(state).size > 0 && encoded.length === 2 && String.fromCharCode(...encoded) === "{}") {
    throw new TypeError(`Cannot ${call}: JSON drops the entries of a Map or Set. Give a codec that keeps them`);
  }
  // The bytes may be the state itself, and a retry must send the same ones.
  const value = new Uint8Array(encoded);
  const request = { name, streamId, offset: BigInt(offset), previousDigest, contentType, value };

  const { signal, stop } = closed.listen(options.signal);
  try {
    const saved = await whenAnswered(() => streams.setSnapshot(request, { signal, timeoutMs: slowLinkMaxMs }), signal);
    if (options.trim && saved.previousOffset > 0) {
      const trim = { name, streamId, logStart: saved.previousOffset };
      await whenAnswered(() => streams.trimStream(trim, { signal, timeoutMs: responseMaxMs }), signal).catch((error) =>
        Promise.reject(inContext("The snapshot is saved, but the trim has failed", error)),
      );
    }
    return true;
  } catch (error) {
    const failure = error as RequestError;
    if (failure.code === Code.Unimplemented) throw inContext(`Cannot ${call} until you upgrade all nodes`, failure);
    if (failure.reason !== "STALE_SNAPSHOT") throw error;
    return false;
  } finally {
    stop();
  }
}
