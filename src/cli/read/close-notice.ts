import { type CloseReason, closedAs } from "../../model/close-reason.ts";
import { notice } from "../common/notice.ts";

/** Tells the reader that a stream has ended without being complete. */
export function noticeClose(stream: string, reason: CloseReason | undefined): void {
  if (reason !== undefined && reason !== "done") notice(`stream "${stream}" was ${closedAs(reason)}`);
}
