import { TailraceError } from "../../../model/errors.ts";
import type { Stream } from "../../../stream/types.ts";

/** A reader that was told to try again counts as present for this long, which is more than the client's longest pause. */
export const retryPauseMs = 10_000;

/**
 * Renews a stream's idle lifetime until a step of a client's read has ended, whatever its outcome. A stream without a
 * majority would otherwise expire while its readers wait and retry.
 */
export function asUse<T>(stream: Pick<Stream, "use" | "hold">, step: Promise<T>): Promise<T> {
  stream.use();
  step.catch((error: unknown) => {
    if (error instanceof TailraceError && error.reason === "not_ready") stream.use(retryPauseMs);
  });
  return step.finally(stream.hold());
}
