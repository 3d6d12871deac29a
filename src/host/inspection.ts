/**
 * DebugService's access to the node's process.
 * @module
 */
import { limitExceeded } from "../model/errors.ts";
import type { HeapType } from "./heap-summary.ts";
import { type ProcessFacts, processFacts, processUsage, type VolumeFacts, volumeFacts } from "./process-facts.ts";

export interface Inspection {
  facts(): ProcessFacts;
  usage(): ReturnType<typeof processUsage>;
  volume(): Promise<VolumeFacts | undefined>;
  /**
   * Profiles until `ended` resolves; resolves with the JSON of a `.cpuprofile` file.
   * @throws {TailraceError} `limit`: another profile is being taken.
   */
  profileCpu(ended: () => Promise<void>): Promise<string>;
  /** @throws {TailraceError} `limit`: another profile is being taken, or the heap is too large. */
  summarizeHeap(): Promise<HeapType[]>;
}

export function inspectionOf(dataFolder: string): Inspection {
  return {
    facts: processFacts,
    usage: processUsage,
    volume: () => volumeFacts(dataFolder),
    profileCpu: (ended) => exclusively(async () => (await import("./cpu-profile.ts")).profileCpu(ended)),
    summarizeHeap: () => exclusively(async () => (await import("./heap-summary.ts")).summarizeHeap()),
  };
}

/** Module-level, because nodes that share a process also share its profiler. */
let isProfiling = false;

async function exclusively<T>(profile: () => Promise<T>): Promise<T> {
  if (isProfiling) {
    const hint = "Try again when the other profile has ended";
    const limit = { name: "profiles_max", value: 1 };
    throw limitExceeded("Cannot take a second profile", limit, hint, { retryAfterMs: 1000 });
  }
  isProfiling = true;
  try {
    return await profile();
  } finally {
    isProfiling = false;
  }
}
