import { toRequestError } from "../../client/common/errors.ts";
import type { NodeClient } from "../../client/index.ts";
import { isOlderNode } from "./failure.ts";

/**
 * Whether the node is known to be older than 0.3.0. Reading its version needs `observe`, so this tries an RPC that
 * 0.3.0 has added.
 */
export function predatesQuotas(streams: NodeClient["streams"]): Promise<boolean> {
  return streams.getQuotaUsage({}).then(
    () => false,
    (error: unknown) => isOlderNode(toRequestError(error)),
  );
}
