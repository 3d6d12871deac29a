/**
 * Begins the appends of one request. Each is a call of its own (`Pipeline.runPart`), so this operation reaches no data
 * itself.
 * @module
 */
import { invalidField, limitExceeded } from "../../../model/errors.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import type { Parts } from "../operation.ts";

export const requestMaxAppends = 250;
/** The value of `request_max_bytes`. It is low enough for a request to be divided in one step. */
export const appendManyMaxBytes = 128 << 10;
/** Appends that begin in one turn share a journal frame. A user's turn must stay short all the same. */
const appendsPerTurn = { user: 1, backend: 64 };

export async function appendMany(_: ApiContext, parts: Parts, call: Call): Promise<void> {
  if (parts.length === 0) throw invalidField("appends", "it is empty", "Send at least one append");
  if (parts.length > requestMaxAppends) {
    const limit = { name: "request_max_appends", value: requestMaxAppends };
    throw limitExceeded("Cannot append", limit, "Split the request into smaller ones");
  }
  call.fate = "unknown";
  await beginParts(parts, call);
}

export async function beginParts(parts: Parts, call: Call): Promise<void> {
  for (const [index, begin] of parts.entries()) {
    if (index > 0 && index % appendsPerTurn[call.isUser ? "user" : "backend"] === 0) {
      // After a failed wait, each remaining part fails in the same way, and reports that it has stored nothing.
      await call.turn()?.catch(() => {});
    }
    begin();
  }
}
