/**
 * `npm run bench -- secured`: compares a node with TLS, tokens and an access policy to one without, alternating on the
 * same machine. Also times a repeated policy decision.
 * @module
 */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { create, toBinary } from "@bufbuild/protobuf";
import { Access } from "../src/access/access.ts";
import { parsePolicy } from "../src/access/policy.ts";
import type { Subject } from "../src/access/subject.ts";
import { administratorRole } from "../src/certs/identity.ts";
import { AppendStreamRequestSchema } from "../src/wire/gen/tailrace/v1/log_pb.ts";
import { TestAuthority } from "../test/support/certificates.ts";
import { startCluster } from "../test/support/cluster.ts";
import type { ClusterNode } from "../test/support/cluster-node.ts";
import { keySetText, signingKey, signToken } from "../test/support/key-server.ts";
import { type Credentials, grpcStreams } from "./cluster/grpc-method.ts";
import { measure } from "./cluster/load.ts";
import { oneNode } from "./cluster/setups.ts";
import { batchOf } from "./cluster.ts";

const rounds = 7;
const duration = { warmMs: 300, measuredMs: 2_000 };
const decisions = 1_000_000;
const [issuer, audience] = ["https://login.example.com", "tailrace"];
/** Rules for other callers, as in a company's policy. */
const otherRules = 100;
const policy = JSON.stringify({
  rules: [
    ...Array.from({ length: otherRules }, (_, i) => ({
      ...{ subject: `cert:service-${i}`, allow: ["append", "read"], streams: [`service-${i}/*`] },
    })),
    { subject: `jwt:${issuer}:*`, allow: ["append", "create"], streams: ["bench/*"] },
  ],
});

const works = [
  { name: "batches of 100 KB (1,000 records)", records: 1_000, inFlight: 16 },
  { name: "batches of 100 B (1 record)", records: 1, inFlight: 64 },
] as const;

/** Prints a line for each figure. */
export async function benchSecured(parent: string): Promise<void> {
  timeDecisions();
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  try {
    const [plain, secured] = [(await startCluster({ ...oneNode, folder })).node(0), await startSecured(folder)];
    for (const { name, records, inFlight } of works) {
      const ratios: number[] = [];
      for (let round = 0; round < rounds; round++) {
        // Alternate the order, because a node may be slowed down by the other node's pending disk writes.
        const rates = new Map<ClusterNode, number>();
        const order = [plain, secured.node];
        for (const node of round % 2 === 0 ? order : order.reverse()) {
          const credentials = node === plain ? undefined : secured.credentials;
          rates.set(node, await appendRate(node.url, { records, inFlight }, credentials));
        }
        ratios.push((rates.get(secured.node) ?? Number.NaN) / (rates.get(plain) ?? Number.NaN));
      }
      const median = ratios.toSorted((a, b) => a - b)[Math.floor(rounds / 2)] ?? Number.NaN;
      say(`appends with TLS, token and policy, ${name}`, `${median.toFixed(2)} of the rate without`);
    }
    for (const node of [plain, secured.node]) await node.end("SIGTERM");
  } finally {
    fs.rmSync(folder, { recursive: true });
  }
}

/** Starts a node whose policy allows the token to append to `bench/*`. */
async function startSecured(folder: string): Promise<{ node: ClusterNode; credentials: Credentials }> {
  const certificates = await TestAuthority.create(path.join(folder, "certs"));
  const server = await certificates.server();
  const administrator = certificates.write(
    "admin",
    await certificates.make({ kind: "client", name: "admin", roles: [administratorRole] }),
  );
  const key = await signingKey("bench");
  const [keys, rules] = [path.join(folder, "keys.json"), path.join(folder, "policy.json")];
  fs.writeFileSync(keys, keySetText(key.jwk));
  fs.writeFileSync(rules, policy);
  const secured = { id: "secured", serverCertificate: server, clientCa: certificates.ca, ca: certificates.pem };
  const args = ["--jwt-keys", keys, "--jwt-issuers", issuer, "--jwt-audiences", audience];
  const node = (await startCluster({ ...oneNode, nodes: [secured], folder, args })).node(0);
  const main = fileURLToPath(new URL("../src/cli/main.ts", import.meta.url));
  const call = [
    "--server",
    node.url,
    "--ca",
    certificates.ca,
    "--cert",
    administrator.cert,
    "--key",
    administrator.key,
  ];
  execFileSync(process.execPath, [main, "acl", "set", rules, ...call], { stdio: ["ignore", "ignore", "inherit"] });
  const exp = Math.floor(Date.now() / 1000) + 3_600;
  const token = await signToken(key, { iss: issuer, aud: audience, sub: "bench", exp });
  return { node, credentials: { ca: certificates.pem, token } };
}

async function appendRate(
  url: string,
  { records, inFlight }: { records: number; inFlight: number },
  credentials?: Credentials,
): Promise<number> {
  const connection = grpcStreams(url, "/tailrace.v1.LogService/AppendStream", credentials);
  const call = connection.open();
  const request = create(AppendStreamRequestSchema, { stream: `bench/${records}`, batch: batchOf(records) });
  const message = toBinary(AppendStreamRequestSchema, request);
  const { perS } = await measure(inFlight, () => call.send(message), duration);
  call.close();
  connection.close();
  return perS;
}

function timeDecisions(): void {
  const access = new Access(parsePolicy(policy));
  const subject: Subject = { name: `jwt:${issuer}:bench`, roles: [], isAdministrator: false };
  let allowed = 0;
  const beginMs = performance.now();
  for (let i = 0; i < decisions; i++) if (access.decide(subject, "append", `bench/${i % 100}`)) allowed++;
  const micros = (1000 * (performance.now() - beginMs)) / decisions;
  if (allowed !== decisions) throw new Error(`The policy allowed ${allowed} of ${decisions} appends`);
  say("a repeated decision of the policy", `${micros.toFixed(2)} µs`);
}

function say(what: string, figure: string): void {
  console.log(`secured: ${what}`.padEnd(90), figure);
}
