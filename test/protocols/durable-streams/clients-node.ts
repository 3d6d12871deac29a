/**
 * A secured node for the protocol's clients.
 * @module
 */
import * as path from "node:path";
import { type NodeProcess, startNode } from "../../support/node-process.ts";
import { audience, Credentials, issuer, storePolicy } from "../support/secured-node.ts";

export interface NodeWithTokens {
  readonly node: NodeProcess;
  /** Values of `Authorization` for the streams `chat/*`. The writer may do everything, the reader only read. */
  readonly writer: string;
  readonly reader: string;
}

export async function startNodeWithTokens(folder: string): Promise<NodeWithTokens> {
  const credentials = await Credentials.create(path.join(folder, "certs"));
  const data = path.join(folder, "secured");
  const streams = ["chat/*"];
  const rules = [
    { subject: `jwt:${issuer}:writer`, allow: ["create", "append", "read", "delete"], streams },
    { subject: `jwt:${issuer}:reader`, allow: ["read"], streams },
  ] as const;
  await storePolicy(data, { roles: new Map(), rules }, []);
  const args = ["--jwt-keys", credentials.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience];
  const authorizationOf = async (subject: string) => (await credentials.token(subject)).headers["authorization"] ?? "";
  return {
    node: await startNode({ data, args }),
    writer: await authorizationOf("writer"),
    reader: await authorizationOf("reader"),
  };
}
