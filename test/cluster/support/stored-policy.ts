import * as path from "node:path";
import type { Policy } from "../../../src/access/policy.ts";
import { audience, type Credentials, issuer, storePolicy } from "../../protocols/support/secured-node.ts";
import type { ClusterOptions } from "../../support/cluster.ts";

/**
 * Stores a policy and streams in a data folder. Returns the options for a node on that folder and two nodes that join
 * it, all of which accept the `known` certificates and tokens.
 * @param more Other arguments of `serve`.
 */
export async function optionsWithPolicy(
  folder: string,
  known: Credentials,
  policy: Policy,
  names: readonly string[],
  more: readonly string[] = [],
): Promise<ClusterOptions> {
  const data = path.join(folder, "seed");
  const id = await storePolicy(data, policy, names);
  const args = ["--jwt-keys", known.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience, ...more];
  return { nodes: [{ id, data }, "n2", "n3"], voters: 1, tls: known.authority, folder, args };
}
