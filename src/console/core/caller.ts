/**
 * The signed-in caller and its permissions. They decide only what the console offers: the node checks every call.
 * @module
 */
import { coversStream } from "../../model/stream-pattern.ts";
import type { GetCallerResponse } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { Store, useStore } from "./store.ts";

export type Operation =
  "contribute" | "append" | "view" | "read" | "create" | "configure" | "delete" | "observe" | "administer";

/** The caller that the views belong to. Undefined before the first response, and after a rejection ends the view. */
export const caller = new Store<GetCallerResponse | undefined>(undefined);

/**
 * True from the end of a token until the next sign-in, if a dialog may hold a draft. Meanwhile `caller` stays, and its
 * view is hidden and makes no calls.
 */
export const isSuspended = new Store(false);

/** False while the node doesn't respond. */
export const isOnline = new Store(true);

/** Without `stream`: whether the caller may perform the operation on the cluster, or on at least one stream. */
export type May = (operation: Operation, stream?: string) => boolean;

export function useMay(): May {
  const permissions = useStore(caller)?.permissions ?? [];
  const patternsOf = (operation: Operation) => permissions.find((each) => each.operation === operation)?.streams;
  return (operation, stream) => {
    // The node omits `contribute` if it has the same streams as `append`.
    const patterns = patternsOf(operation) ?? (operation === "contribute" ? patternsOf("append") : undefined);
    return patterns !== undefined && (stream === undefined || patterns.some((each) => coversStream(each, stream)));
  };
}

/** An access token may not create other tokens, nor choose a subscription's endpoint or secret. */
export function useIsAccessToken(): boolean {
  return useStore(caller)?.subject.startsWith("token:") ?? false;
}
