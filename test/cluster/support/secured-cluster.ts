import * as path from "node:path";
import type { Policy } from "../../../src/access/policy.ts";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { audience, type Credentials, issuer, storePolicy } from "../../protocols/support/secured-node.ts";
import { type NodeProcess, startNode } from "../../support/node-process.ts";

/**
 * Starts a node with a policy and streams, then two more nodes that join it. All ports require TLS.
 * @param more Other arguments of `serve`.
 */
export async function startSecuredCluster(
  folder: string,
  known: Credentials,
  policy: Policy,
  names: readonly string[],
  more: readonly string[] = [],
): Promise<NodeProcess[]> {
  const data = (id: string) => path.join(folder, id);
  const seedId = await storePolicy(data("seed"), policy, names);
  const [first, ...others] = (await freePorts("127.0.0.1", 3)).map((port) => `127.0.0.1:${port}`);
  const { server, authority } = known;
  const start = async (id: string, peerAddress = "", name = id) => {
    const { cert, key } = await authority.peer(id);
    const args = [
      ...["--node-id", id, "--peer-listen", peerAddress, "--seeds", first ?? ""],
      ...["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca],
      ...["--jwt-keys", known.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience],
      ...["--peer-cert", cert, "--peer-key", key, "--peer-ca", authority.ca],
      ...more,
    ];
    return await startNode({ data: data(name), args, ca: authority.pem });
  };
  const seed = await start(seedId, first, "seed");
  return [seed, ...(await Promise.all(others.map((peer, i) => start(`n${i + 2}`, peer))))];
}
