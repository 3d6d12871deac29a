import type { Clock } from "../../host/clock.ts";
import type { Replica } from "../../replica/replica.ts";
import type { AgreedClock } from "../../stream/agreed-clock.ts";
import type { Store } from "../store.ts";
import type { Ownership } from "./ownership.ts";

/** The dependencies that the parts of a node's archive share. */
export interface ArchiveContext {
  readonly store: Store;
  readonly ownership: Ownership;
  readonly clock: Clock;
  readonly time: Pick<AgreedClock, "now">;
  /** Lets other work run, between two parts of a long computation. */
  readonly pause: () => Promise<void>;
  /** Tests use smaller values than `wholePieceBytes` and `pageEntries`. */
  readonly sizes: { readonly pieceBytes: number; readonly pageEntries: number; readonly sealedMinBytes: number };
  /** The keys of the pieces that this process has sent to the store, but has not listed yet. */
  readonly unlisted: WeakMap<Replica, Set<string>>;
  /** Why the last attempt has not closed the gap after a stream's list. */
  readonly gaps: WeakMap<Replica, { readonly why: string; readonly retryAtMs: number }>;
  readonly counts: ArchiveCounts;
  /** Receives the outcome of each activity: a message for the operator, or undefined after a success. */
  readonly report: (activity: Activity, problem: string | undefined) => void;
  /** Receives unexpected errors of work that no caller awaits. The node must exit. */
  readonly broken: (error: unknown) => void;
}

export type Activity = "upload" | "read" | "sweep";

/** Totals since the node's start. */
export interface ArchiveCounts {
  uploadedObjects: number;
  uploadedBytes: number;
  evictedBytes: number;
  downloadedObjects: number;
  downloadedBytes: number;
  /** Downloads that found an object missing or invalid. */
  badObjects: number;
  cacheHits: number;
  deletedObjects: number;
  deletedBytes: number;
  readonly errors: Record<Activity, number>;
}
