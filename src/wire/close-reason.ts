/**
 * Converts close reasons to and from protobuf.
 * @module
 */
import { type CloseReason, closeReasons } from "../model/close-reason.ts";
import type { CloseReason as WireReason } from "./gen/tailrace/v1/stream_pb.ts";

/** A close without a reason is done. The reason of a newer version must not pass for that, so it counts as failed. */
export function toCloseReason(reason: WireReason | undefined): CloseReason {
  return closeReasons[(reason || 1) - 1] ?? "failed";
}

/** Undefined unless the message reports a close. */
export function closeReasonIn(message: {
  readonly closed: boolean;
  readonly closeReason?: WireReason | undefined;
}): CloseReason | undefined {
  return message.closed ? toCloseReason(message.closeReason) : undefined;
}

export function fromCloseReason(reason: CloseReason | undefined): WireReason | undefined {
  return reason && ((closeReasons.indexOf(reason) + 1) as WireReason);
}

/** For requests and checkpoints, in which a plain close has no reason. */
export function unlessDone(reason: CloseReason | undefined): WireReason | undefined {
  return reason === "done" ? undefined : fromCloseReason(reason);
}

/** The fields by which a response reports a close. */
export function closedFields(reason: CloseReason | undefined): {
  closed: boolean;
  closeReason: WireReason | undefined;
} {
  return { closed: reason !== undefined, closeReason: fromCloseReason(reason) };
}
