import { limitExceeded, TailraceError } from "../../model/errors.ts";
import { type Limits, limitName } from "../../model/limits.ts";
import { withoutState } from "../../stream/stream-errors.ts";
import type { Call } from "./call/call.ts";
import type { ApiContext } from "./context.ts";

/** If the caller may change the call's stream but not view it, errors don't reveal the stream's state. */
export function shownError({ permissions, limits }: ApiContext, call: Call, error: unknown): unknown {
  if (!(error instanceof TailraceError) || call.stream === undefined) return error;
  return permissions.allows(call, "view", call.stream) ? error : withoutOwnLimit(withoutState(error), limits);
}

/**
 * Hides a limit that comes from the stream's settings. Clients split a batch by the limit's value, and find the record
 * that exceeds it. So they get a value that serves them as well, but follows from their request alone.
 */
function withoutOwnLimit(error: TailraceError, limits: Limits): TailraceError {
  const { what, todo, facts } = error;
  if (facts.limit === undefined) return error;
  const { name, value, actual } = facts.limit;
  if (name === limitName("jsonBatchMaxRecords")) {
    return limitExceeded(what, { name: limitName("batchMaxRecords"), value: limits.batchMaxRecords }, todo, facts);
  }
  const setting = (["recordMaxBytes", "batchMaxBytes"] as const).find((key) => limitName(key) === name);
  if (setting === undefined || actual === undefined || value === limits[setting]) return error;
  const limit = { name, actual, value: setting === "recordMaxBytes" ? actual - 1 : Math.floor(actual / 2) };
  const why = `${actual} is over the stream's limit ${name}`;
  return new TailraceError("limit", { what, why, todo }, { ...facts, limit });
}
