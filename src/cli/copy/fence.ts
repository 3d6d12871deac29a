/**
 * The fence of a copy. It keeps other writers away, and tells the next run where the records came from.
 * @module
 */
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { microsOf } from "../../wire/timestamp.ts";

export interface Origin {
  /** The id and the creation time, because each cluster counts its own ids. A restore keeps both. */
  readonly stream: string;
  /** The time of the newest branch, or 0. */
  readonly branchedMicros: number;
}

export function originOf({ id, created, branches }: Stream): Origin {
  const branched = branches.at(-1)?.time;
  return { stream: `${id} ${created ? microsOf(created) : 0}`, branchedMicros: branched ? microsOf(branched) : 0 };
}

export function fenceOf({ stream, branchedMicros }: Origin): Uint8Array {
  return new TextEncoder().encode(`copy ${stream} ${branchedMicros}`);
}

/** Undefined unless the stream has the fence of a copy. */
export function originInFence({ fence }: Pick<Stream, "fence">): Origin | undefined {
  const [, stream, branched] = /^copy (\d+ \d+) (\d+)$/.exec(new TextDecoder().decode(fence)) ?? [];
  return stream === undefined ? undefined : { stream, branchedMicros: Number(branched) };
}
