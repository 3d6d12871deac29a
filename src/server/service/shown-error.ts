import { TailraceError } from "../../model/errors.ts";
import { withoutState } from "../../stream/stream-errors.ts";
import type { Call } from "./call/call.ts";
import type { ApiContext } from "./context.ts";

/** If the caller may change the call's stream but not view it, errors don't reveal the stream's state. */
export function shownError({ permissions }: ApiContext, call: Call, error: unknown): unknown {
  if (!(error instanceof TailraceError) || call.stream === undefined) return error;
  return permissions.allows(call, "view", call.stream) ? error : withoutState(error);
}
