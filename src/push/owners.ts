import type { ErrorWords } from "../model/errors.ts";
import type { TokenCreator } from "../wire/catalogue.ts";
import type { StoredSubscription } from "../wire/subscription.ts";

/** The permissions of the owners of subscriptions. */
export interface Owners {
  /** Increases whenever a decision may have changed. */
  readonly changes: number;
  /** Resolves if this node's access policy is recent enough to decide with. @throws {TailraceError} `not_ready` */
  confirm(): Promise<void>;
  /** The client whose share the owner's groups count against. Undefined if callers can't authenticate. */
  clientOf(owner: TokenCreator): bigint | undefined;
  /** Undefined if the owner may. @param stream A name or a pattern. */
  whyNot(owner: TokenCreator, operation: "read" | "append", stream: string): ErrorWords | undefined;
}

/**
 * Why a subscription may not deliver a stream, or all streams of a pattern. Undefined if it may. With `pull`, that
 * applies only to moving dead letters, because workers use their own permissions.
 */
export function denialOf(
  owners: Owners,
  { owner, deadLetterStream, pull }: StoredSubscription,
  stream: string,
): ErrorWords | undefined {
  if (pull && deadLetterStream === "") return undefined;
  const ofSource = owners.whyNot(owner, "read", stream);
  const denial = ofSource ?? (deadLetterStream === "" ? undefined : owners.whyNot(owner, "append", deadLetterStream));
  if (denial === undefined || !pull) return denial;
  const todo = "Allow it in the access policy, or change the owner with: tailrace subscriptions set NAME --take-over";
  return { ...denial, todo };
}
