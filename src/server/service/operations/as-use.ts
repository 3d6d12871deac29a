import type { Stream } from "../../../stream/types.ts";

/**
 * Renews a stream's idle lifetime until a step of a client's read has ended, whatever its outcome. A stream without a
 * majority would otherwise expire while its readers wait and retry.
 */
export function asUse<T>(stream: Pick<Stream, "use" | "hold">, step: Promise<T>): Promise<T> {
  stream.use();
  return step.finally(stream.hold());
}
