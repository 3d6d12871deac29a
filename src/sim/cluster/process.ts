/**
 * The state of a simulated node that ends with its process.
 * @module
 */
import type { DataFolder } from "../../log/state/types.ts";
import type { DormantSweep } from "../../placement/sweep.ts";
import type { Peer } from "./network.ts";
import type { ProcessClock } from "./process-clock.ts";
import type { ProcessServices, SimStream } from "./stream.ts";

/** A running process. */
export interface Process extends Peer, ProcessServices {
  readonly clock: ProcessClock;
  readonly folder: DataFolder;
  readonly streams: Map<number, SimStream>;
  readonly diskId: string;
  /** Groups that the process has learned of. */
  readonly known: Set<number>;
  /** Undefined in runs without dormancy, and while the process is starting. */
  sweep?: DormantSweep | undefined;
  /** Resolves when all earlier creations and deletions of groups are handled. */
  learning: Promise<void>;
}
