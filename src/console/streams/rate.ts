import { type Stream, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";

/** A stream's high watermark at one moment, and the rate of appends that led up to it. */
export interface Sample {
  readonly highWatermark: bigint;
  readonly atMs: number;
  /** Records per second. Undefined in a stream's first sample. */
  readonly perS: number | undefined;
}

/** Samples by stream id. */
export type Samples = ReadonlyMap<bigint, Sample>;

/** A refresh can follow a poll at once, and a single batch would then count as a huge rate. */
const intervalMinMs = 1_000;

export function sample(streams: readonly Stream[], earlier: Samples | undefined): Samples {
  const atMs = performance.now();
  const samples = new Map<bigint, Sample>();
  for (const { id, highWatermark, state } of streams) {
    if (state === StreamState.UNAVAILABLE) continue;
    const last = earlier?.get(id);
    const perS = last && (Math.max(Number(highWatermark - last.highWatermark), 0) * 1_000) / (atMs - last.atMs);
    samples.set(id, last !== undefined && atMs - last.atMs < intervalMinMs ? last : { highWatermark, atMs, perS });
  }
  return samples;
}
