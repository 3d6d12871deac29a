/**
 * A node that authenticates its callers, and an administrator's clients.
 * @module
 */
import * as path from "node:path";
import type { DescService } from "@bufbuild/protobuf";
import { type Client, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import type { JWTPayload } from "jose";
import { AccessService } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { audience, Credentials, issuer } from "../../protocols/support/secured-node.ts";
import { Http2Session } from "../../support/http2-session.ts";
import { type NodeProcess, startNode } from "../../support/node-process.ts";

export interface SecuredConsole {
  readonly node: NodeProcess;
  readonly known: Credentials;
  /** @param fragment Such as `#/access`. */
  urlOf(fragment: string): string;
  /** A client with an administrator's certificate. */
  admin<Service extends DescService>(service: Service): Client<Service>;
  setPolicy(policy: object): Promise<void>;
  /** A JWT for the subject `jwt:ISSUER:NAME`. */
  jwt(name: string, claims?: JWTPayload): Promise<string>;
  close(): Promise<void>;
}

/** @param more Further arguments of `serve`. */
export async function startSecuredConsole(folder: string, more: readonly string[] = []): Promise<SecuredConsole> {
  const known = await Credentials.create(folder);
  const { server, authority, keySet } = known;
  const tls = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca];
  const jwt = ["--jwt-keys", keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience];
  const args = [...tls, ...jwt, "--jwt-roles-claim", "roles", ...more];
  const node = await startNode({ data: path.join(folder, "data"), args, ca: authority.pem });
  const root = await known.certificate("root", { roles: ["admin"] });
  const sessionManager = new Http2Session(node.url, undefined, root.tls);
  const transport = createGrpcTransport({ baseUrl: node.url, sessionManager });
  return {
    node,
    known,
    urlOf: (fragment) => `${node.url}/console/${fragment}`,
    admin: (service) => createClient(service, transport),
    async setPolicy(policy) {
      const access = createClient(AccessService, transport);
      const expectedVersion = (await access.getPolicy({})).policy?.version ?? 0n;
      await access.setPolicy({ policy: JSON.stringify(policy), expectedVersion });
    },
    async jwt(name, claims) {
      const { headers } = await known.token(name, claims);
      return headers["authorization"]?.slice("Bearer ".length) ?? "";
    },
    async close() {
      sessionManager.close();
      await node.end("SIGKILL");
    },
  };
}
