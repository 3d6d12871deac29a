/**
 * The operations that a policy can allow.
 * @module
 */
import { invalidField } from "../model/errors.ts";
import { shown } from "./json-fields.ts";

/** Operations on a stream. */
export const streamOperations = ["append", "view", "read", "create", "configure", "delete", "contribute"] as const;
/** Operations on the whole cluster. */
export const clusterOperations = ["observe", "administer"] as const;

export type StreamOperation = (typeof streamOperations)[number];
export type ClusterOperation = (typeof clusterOperations)[number];
export type Operation = StreamOperation | ClusterOperation;

export const operations: readonly Operation[] = /* @__PURE__ */ [streamOperations, clusterOperations].flat();

/** Operations that change no stream. */
export const readingOperations: readonly Operation[] = ["view", "read", "observe"];

/**
 * The operations that a grant of `operation` allows. `read` is `view` plus the use of cursors and groups. `append` is
 * `contribute` plus the means to stop other writers.
 */
export function includedIn(operation: Operation): readonly Operation[] {
  if (operation === "append") return ["append", "contribute"];
  return operation === "read" ? ["read", "view"] : [operation];
}

/**
 * Whether a rule or a scope's entry allows creating streams with any settings. Each list is judged by itself, so a new
 * rule takes nothing away, and a token that leaves out `contribute` gains nothing.
 */
export function allowsSettings(allow: readonly Operation[]): boolean {
  return allow.includes("create") && (allow.includes("append") || !allow.includes("contribute"));
}

export function isClusterOperation(operation: Operation): operation is ClusterOperation {
  return (clusterOperations as readonly Operation[]).includes(operation);
}

export function checkOperation(name: string, field: string): asserts name is Operation {
  if (isOperation(name)) return;
  const hint = `Use ${streamOperations.join(", ")} for streams, and ${clusterOperations.join(", ")} for the cluster`;
  throw invalidField(field, `${shown(name)} is not an operation`, hint);
}

export function isOperation(name: string): name is Operation {
  return (operations as readonly string[]).includes(name);
}
