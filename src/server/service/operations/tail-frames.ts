/**
 * A tail's query, and the frames that the tail sends to its front.
 * @module
 */

import type { CloseReason } from "../../../model/close-reason.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import type { SharedRead } from "../feeds.ts";
import type { TailQuery } from "./requests.ts";

/** A tail, and where its frames go. */
export interface TailCommand extends TailQuery {
  /** Sends a frame. Under backpressure, returns a promise: no frame follows before it resolves. */
  readonly send: (frame: TailFrame) => Promise<void> | undefined;
  /**
   * Called with the batches of a read after all their frames were sent, so that their buffers can be recycled. Set it
   * only if payloads are sent without being re-encoded.
   */
  readonly onSent?: ((slices: readonly BatchSlice[]) => void) | undefined;
  /**
   * Ends the tail when all its streams are stale and have sent their last records, so that a reconnecting reader returns
   * to its load balancer. A tail that begins stale stays open for `staleStayMs`, since there may be no better node.
   */
  readonly endsIfStale?: true;
}

/** A frame of a tail. `stream` is the stream's number in the request. */
export type TailFrame =
  | BatchesFrame
  | { readonly kind: "heartbeat"; readonly stream: number; readonly heartbeat: TailHeartbeat }
  /** The heartbeat of a stream that doesn't exist yet. */
  | { readonly kind: "absent"; readonly stream: number; readonly stale?: true | undefined }
  /** The heartbeat of a stream that the node can't read yet. It repeats the position in the request. */
  | {
      readonly kind: "unavailable";
      readonly stream: number;
      readonly streamId: number | undefined;
      readonly nextOffset: number;
    }
  | { readonly kind: "gap"; readonly stream: number; readonly startOffset: number; readonly nextOffset: number }
  | {
      readonly kind: "end";
      readonly stream: number;
      readonly reason: EndReason;
      /** Defined if the reason is `closed`. */
      readonly closeReason?: CloseReason | undefined;
      readonly nextOffset: number;
    }
  /** `retryUrl`: URL of another node; empty if none is known. */
  | { readonly kind: "end_all"; readonly retryAfterMs: number; readonly retryUrl: string };

/** Consecutive batches of one stream: at least one. */
export interface BatchesFrame {
  readonly kind: "batches";
  readonly stream: number;
  readonly slices: readonly BatchSlice[];
  /** The offset after these batches. */
  readonly nextOffset: number;
  /** No later record is committed on this node. */
  readonly caughtUp: boolean;
  /** Defined if the stream is closed, and `nextOffset` is its end. An `end` frame follows. */
  readonly closeReason: CloseReason | undefined;
  /** Set if other readers send the same slices, and can share their encoding. */
  readonly shared: SharedRead | undefined;
}

export type EndReason = "reached_end" | "closed" | "deleted" | "reconnect";

/** The reader's position in a stream, and where the stream starts and ends. */
export interface TailHeartbeat {
  readonly streamId: number;
  readonly nextOffset: number;
  readonly highWatermark: number;
  readonly caughtUp: boolean;
  readonly logStart: number;
  /** The digest of `nextOffset` (see `history.ts`), if the request has a `previousDigest`. */
  readonly digest?: Uint8Array | undefined;
  /** The digest of the start is unknown. Only in the first heartbeat. */
  readonly unchecked?: true | undefined;
  /** See `ServedStream.isStale`. */
  readonly stale?: true | undefined;
  /** See `ServedStream.isLive`. */
  readonly live?: boolean;
}
