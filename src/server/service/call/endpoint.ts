import type { Operation } from "../../../access/operations.ts";

/** An RPC, REST route or page, as the pipeline admits and reports its calls. */
export interface Endpoint {
  /** The name in metrics, spans and the audit log. Users can't choose it. */
  readonly name: string;
  readonly needs:
    | { readonly of: "request"; readonly operation: Operation; readonly field: string; readonly verb?: string }
    | { readonly of: "cluster" | "response" | "parts" | "subscription"; readonly operation: Operation }
    | CallerNeeds;
  /** Whether a call lasts for as long as its client wants. Its duration then says nothing about the node. */
  readonly isStream?: boolean;
  /** Whether every call is audited. Calls of other endpoints are audited only if they are denied. */
  readonly isChange?: boolean;
  /** Whether errors state if the records were stored. */
  readonly isAppend?: boolean;
  /** Whether only failed calls are reported. Probes and scrapes would otherwise drown the calls of an idle node. */
  readonly isQuiet?: boolean;
  /** Replaces `name` in the audit entry of a request that failed authentication. */
  readonly pattern?: string;
}

/**
 * Needs that the policy has no say in.
 * - `caller`: a credential. The operation acts only on the caller's own resources.
 * - `admission`: the caller must be admitted, as for any call. The response reveals no data.
 * - `identity`: like `admission`, but a request without a credential is served too, as for `address`.
 * - `address`: credentials are ignored, and the limits of the client's address apply.
 * - `nothing`: a request is served even if it wasn't admitted, because load balancers have no credentials.
 */
export interface CallerNeeds {
  readonly of: "caller" | "admission" | "identity" | "address" | "nothing";
}

/** False for probes, pages, and calls about the cluster or the caller. */
export function isAboutStreams({ needs }: Endpoint): boolean {
  return needs.of === "request" || needs.of === "response" || needs.of === "parts" || needs.of === "subscription";
}

/** True for health checks, and the other endpoints that need no credential. Clients find silent nodes with one of those. */
export function isProbe({ needs }: Endpoint): boolean {
  return needs.of === "nothing" || needs.of === "address" || needs.of === "identity";
}

/** The permission's name in the audit log, which has one name for all reads and one for all appends. Empty for none. */
export function permissionOf(needs: Endpoint["needs"]): string {
  if (!("operation" in needs)) return "";
  if (needs.operation === "contribute") return "append";
  return needs.operation === "view" ? "read" : needs.operation;
}
