/**
 * A standalone node with TLS and a policy, whose users are numbered and have tokens from `signToken`.
 * @module
 */
import { once } from "node:events";
import * as fs from "node:fs";
import * as http2 from "node:http2";
import * as path from "node:path";
import { text } from "node:stream/consumers";
import { exportJWK } from "jose";
import { administratorRole } from "../../src/certs/identity.ts";
import { signToken, type TokenScope } from "../../src/client/sign-token.ts";
import { encodeName } from "../../src/model/name-segment.ts";
import { audience, Credentials, issuer } from "../../test/protocols/support/secured-node.ts";
import { runCli } from "../../test/support/cli.ts";
import { startCluster } from "../../test/support/cluster.ts";
import { repository } from "../../test/support/released.ts";
import { until } from "../../test/support/until.ts";
import { oneNode } from "../cluster/setups.ts";
import { residentBytes } from "../cluster/usage.ts";

/** Rules for other callers, as in a company's policy. */
const otherRules = 100;

export interface SecuredNode extends AsyncDisposable {
  readonly url: string;
  /** The authority of its certificate, in PEM. */
  readonly ca: string;
  token(user: number, scope?: readonly TokenScope[]): Promise<string>;
  /** Runs the command line as an administrator. */
  command(...args: string[]): Promise<void>;
  /** Sends a request without a body. @throws {Error} unless the status is 200. */
  rest(token: string, method: string, target: string): Promise<string>;
  /** Needs `reportsHeap`. */
  memory(): Promise<{ heapBytes: number; residentBytes: number }>;
}

/** @param streams The patterns of the rule for all users. */
export async function startSecured(
  parent: string,
  streams: readonly string[],
  { reportsHeap = false } = {},
): Promise<SecuredNode> {
  const folder = fs.mkdtempSync(path.join(parent, "node-"));
  const { authority, keySet, signingKey } = await Credentials.create(path.join(folder, "certs"));
  const admin = authority.write(
    "admin",
    await authority.make({ kind: "client", name: "admin", roles: [administratorRole] }),
  );
  const key = { ...(await exportJWK(signingKey.privateKey)), kid: signingKey.id };
  const args = ["--jwt-keys", keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience, "--streams-max", "200000"];
  const program = reportsHeap ? [process.execPath, path.join(repository, "bench/soak/node.ts")] : oneNode.program;
  const node = (await startCluster({ ...oneNode, tls: authority, folder, args, program })).node(0);
  let session: http2.ClientHttp2Session | undefined;
  const secured: SecuredNode = {
    url: node.url,
    ca: authority.pem,
    token: (user, scope) => signToken({ key, issuer, subject: subjectOf(user), scope, lifetimeMs: 3_600_000 }),
    async command(...words) {
      const { code, stderr } = await runCli(node.url, [
        ...words,
        "--ca",
        authority.ca,
        "--cert",
        admin.cert,
        "--key",
        admin.key,
      ]);
      if (code !== 0) throw new Error(`tailrace ${words.join(" ")} failed: ${stderr}`);
    },
    async rest(token, method, target) {
      // The node may close a connection that is idle while the other node is filled.
      if (session === undefined || session.closed || session.destroyed)
        session = http2.connect(node.url, { ca: authority.pem });
      const headers = {
        ":method": method,
        ":path": target,
        "content-type": "text/plain",
        authorization: `Bearer ${token}`,
      };
      const stream = session.request(headers, { endStream: true });
      const [[response], body] = await Promise.all([once(stream, "response"), text(stream)]);
      if (response[":status"] !== 200) throw new Error(`${method} ${target} failed: ${body}`);
      return body;
    },
    async memory() {
      const heaps = () => [...node.output.matchAll(/live heap: (\d+)\n/g)];
      const [resident, printed] = [residentBytes(node.pid), heaps().length];
      process.kill(node.pid, "SIGWINCH");
      await until(() => heaps().length > printed);
      return { heapBytes: Number(heaps().at(-1)?.[1]), residentBytes: resident };
    },
    async [Symbol.asyncDispose]() {
      session?.destroy();
      await node.end("SIGKILL");
    },
  };
  const policyFile = path.join(folder, "policy.json");
  fs.writeFileSync(policyFile, policyWith(streams));
  await secured.command("acl", "set", policyFile);
  return secured;
}

export function policyWith(streams: readonly string[]): string {
  const others = Array.from({ length: otherRules }, (_, i) => ({
    subject: `cert:service-${i}`,
    allow: ["append", "read"],
    streams: [`service-${i}/*`],
  }));
  return JSON.stringify({
    rules: [...others, { subject: `jwt:${issuer}:*`, allow: ["view", "append", "create"], streams }],
  });
}

export function homeOf(user: number): string {
  return `users/${encodeName(subjectOf(user))}/`;
}

function subjectOf(user: number): string {
  return `auth0|${user}`;
}
