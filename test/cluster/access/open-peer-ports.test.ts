/**
 * Peer ports without certificates: web pages can't call them, and a node that authenticates its callers doesn't start
 * with one.
 */

import assert from "node:assert/strict";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { forwardedHeader } from "../../../src/protocol/forwarded-headers.ts";
import { GossipService, PeerService } from "../../../src/wire/gen/tailrace/peer/v1/peer_pb.ts";
import { rawRequest } from "../../protocols/support/raw-call.ts";
import { audience, Credentials, issuer, storePolicy } from "../../protocols/support/secured-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { cliCommand, ServerProcess, startNode } from "../../support/node-process.ts";
import { needsIsolation, type Skip } from "../../support/skip.ts";
import { readAnswer } from "../../transport/support/http1.ts";

const timeout = 60_000;
const folder = temporaryFolder();

test("a web page whose host name resolves to this machine gets nothing from the peer port", { timeout }, async () => {
  const [port] = await freePorts("127.0.0.1", 1);
  const peerUrl = `http://127.0.0.1:${port}`;
  const node = await startNode({ data: path.join(folder, "page"), args: ["--peer-listen", `127.0.0.1:${port}`] });
  const list = "/tailrace.v1.StreamService/ListStreams";
  const forwarded = { "content-type": "application/json", [forwardedHeader]: "n2" };
  const body = Buffer.from("{}");
  const page = `evil.example:${port}`;
  const rpcs = [PeerService, GossipService].flatMap(({ typeName, methods }) =>
    methods.map(({ name }) => `/${typeName}/${name}`),
  );
  for (const target of [list, ...rpcs]) {
    // Browsers omit the Origin header from some requests to the page's own host.
    for (const origin of [{ origin: `http://${page}` }, {}]) {
      const headers = { ...forwarded, ...origin, host: page };
      const { status } = await readAnswer(peerUrl, { method: "POST", path: target, headers, body });
      assert.equal(status, 404, target);
    }
  }
  // Nodes of all versions speak HTTP/2.
  assert.equal((await rawRequest(peerUrl, { path: list, headers: forwarded, body })).status, 200);
  assert.equal(await node.end("SIGTERM"), 0);
});

describe("a node does not start with an open peer port", () => {
  let known: Credentials;
  before(async () => {
    known = await Credentials.create(path.join(folder, "certs"));
  });
  const policy = { roles: new Map(), rules: [] };
  const meant = ["--insecure-no-tls", "--insecure-no-authentication"];
  const cases: readonly {
    name: string;
    args: () => readonly string[];
    hasPolicy?: boolean;
    options?: Skip;
    says: RegExp;
  }[] = [
    {
      name: "if it authenticates callers by certificates",
      args: () => {
        const { server, authority } = known;
        const tls = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca];
        return [...tls, "--peer-listen", "127.0.0.1:0"];
      },
      says: /can't require authentication, because anyone .* Add --peer-cert, /,
    },
    {
      name: "if it authenticates callers by tokens",
      args: () => {
        const tokens = ["--jwt-keys", known.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience];
        return [...tokens, "--peer-listen", "127.0.0.1:0"];
      },
      says: /can't require authentication, because anyone .* Add --peer-cert, /,
    },
    {
      name: "that other machines can reach, if there is an access policy",
      args: () => ["--peer-listen", "0.0.0.0:0"],
      options: needsIsolation(),
      hasPolicy: true,
      says: /can't enforce the access policy, because anyone .* Add --peer-cert, /,
    },
  ];
  for (const [at, { name, args, hasPolicy = false, says, options }] of cases.entries())
    test(`${name}, unless flags say that this is intended`, { timeout, ...options }, async () => {
      const data = path.join(folder, `data-${at}`);
      if (hasPolicy) await storePolicy(data, policy, []);
      const serve = [...cliCommand, "serve", "--data", data, "--listen", "127.0.0.1:0", ...args()];
      const rejected = new ServerProcess(serve);
      assert.equal(await rejected.ended, 1);
      assert.match(rejected.output(), says);
      const started = new ServerProcess([...serve, ...meant]);
      await started.until("it was ready", () => /Ready at /.test(started.output()) || undefined);
      assert.equal(await started.end("SIGTERM"), 0);
    });
});
