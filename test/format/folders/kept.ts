/**
 * The expected contents of a data folder that is kept as a fixture. They are stored beside it.
 * @module
 */
import type { Streams } from "../../../src/stream/types.ts";
import type { BatchLine } from "../folder.ts";

/** A stream as the newest code must find it. */
export interface KeptStream {
  readonly name: string;
  readonly id: number;
  readonly settings: object;
  readonly logStart: number;
  readonly highWatermark: number;
  /** Hexadecimal. Empty if there is none. */
  readonly fence: string;
  readonly digest: string;
}

/** The expected streams and batches. */
export interface Kept {
  readonly streams: readonly KeptStream[];
  readonly batches: readonly BatchLine[];
}

/** The user streams of an open folder. */
export async function describeStreams(streams: Streams): Promise<KeptStream[]> {
  const page = streams.list({ prefix: "", limit: 1000 });
  return await Promise.all(
    page.streams.map(async (stream) => {
      const { name, id, settings, logStart, highWatermark, fence, digest } = await stream.describe();
      return { name, id, settings, logStart, highWatermark, fence: hex(fence), digest: hex(digest) };
    }),
  );
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}
