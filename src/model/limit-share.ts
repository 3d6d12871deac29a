/**
 * A client's share of a limit of the cluster, such as that on cursors, so that one client can't use it up.
 * @module
 */
import { type ErrorFacts, TailraceError } from "./errors.ts";
import { type Limits, limitName } from "./limits.ts";

type Share = Pick<Limits, "clientShareMaxPercent">;

/** One client's share of a limit. At least 1. */
export function shareOf(total: number, { clientShareMaxPercent }: Share): number {
  return Math.ceil((total * clientShareMaxPercent) / 100);
}

/** The error for a client that has used its share of the limit `of`. */
export function shareUsed(
  what: string,
  of: { readonly name: string; readonly value: number },
  share: Share,
  hint: string,
  facts: ErrorFacts = {},
): TailraceError {
  const limit = { name: limitName("clientShareMaxPercent"), value: share.clientShareMaxPercent };
  const why = `one client may use ${shareOf(of.value, share)} of ${of.name} (${limit.name} is ${limit.value})`;
  return new TailraceError(
    "limit",
    { what, why, todo: `${hint}, or raise --client-share-max-percent` },
    { ...facts, limit },
  );
}
