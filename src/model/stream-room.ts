/**
 * How many streams a node has memory and inodes for. Those up to `formerStreamsMax` always count as fitting, because
 * earlier releases accepted them.
 * @module
 */
import { formerStreamsMax } from "./limits.ts";
import { memoryForStreams, type StreamRows, streamsInMemory } from "./memory-budgets.ts";

/** Two folders and a segment, and for some streams an index or more segments. */
const inodesPerStream = 3.25;
/** Left for the new segments of existing streams. */
const spareInodes = 5_000;

export interface Room {
  /** Including those that exist. */
  readonly streams: number;
  readonly scarce: "memory" | "inodes";
}

export interface Resources {
  readonly streamsMax: number;
  readonly memoryBytes: number;
  readonly rows: StreamRows;
  /** Undefined if the file system has no fixed number. */
  readonly availableInodes: number | undefined;
}

export const enlargements: Record<Room["scarce"], string> = {
  memory: "Restart the node with more memory",
  inodes: "Enlarge the volume of the node's data folder",
};

/** Undefined if the resources are enough for `streamsMax`. */
export function roomOf({ streamsMax, memoryBytes, rows, availableInodes = Infinity }: Resources): Room | undefined {
  const inMemory = streamsInMemory(memoryBytes, rows);
  const onDisk = rows.count + Math.floor((availableInodes - spareInodes) / inodesPerStream);
  const streams = Math.max(Math.min(inMemory, onDisk), formerStreamsMax(streamsMax));
  return streams >= streamsMax ? undefined : { streams, scarce: inMemory <= onDisk ? "memory" : "inodes" };
}

/** What a node needs to have room for this many small streams. */
export function needsOf(streams: number): { readonly memoryBytes: number; readonly inodes: number } {
  return { memoryBytes: memoryForStreams(streams), inodes: Math.ceil(streams * inodesPerStream) + spareInodes };
}
