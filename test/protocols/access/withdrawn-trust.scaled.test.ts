/** Calls and tokens end when their authority or key is no longer trusted. An intermediate authority can be trusted alone. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as https from "node:https";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { AccessService } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import type { CertificateFiles } from "../../support/certificates.ts";
import { runCli } from "../../support/cli.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { keySetText, signingKey } from "../../support/key-server.ts";
import { isLong, variantsOf } from "../../support/long.ts";
import { startNode } from "../../support/node-process.ts";
import { type OpensslRequest, opensslCertificate, pemOf, withOpenssl } from "../../support/openssl.ts";
import { compileForNode, hasDeno, removeCompiled, scaledPrograms } from "../../support/runtimes.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import {
  ask,
  audience,
  bearer,
  type Credential,
  Credentials,
  explain,
  issuer,
  RpcCaller,
  storePolicy,
} from "../support/secured-node.ts";

const timeout = 120_000;
before(() => {
  if (isLong) compileForNode();
});
after(removeCompiled);

async function statusOf(url: string, credential: Credential): Promise<number> {
  return (await ask(url, { method: "GET", path: "/v1/streams/s/records" }, credential)).status;
}

async function createToken(url: string, creator: Credential): Promise<Credential> {
  const caller = new RpcCaller(url, "gRPC", creator);
  const { answers, error } = await caller.call(AccessService.method.createToken, { allow: ["read"], streams: ["s"] });
  caller.close();
  const token = answers[0]?.["token"];
  assert.ok(typeof token === "string", error?.message);
  return bearer({ tls: { ca: creator.tls.ca }, headers: {} }, token);
}

/** Returns a function that says whether the tail is open, or else the code that ended it. */
async function openTail(url: string, credential: Credential): Promise<() => string> {
  const caller = new RpcCaller(url, "gRPC", credential);
  const frames = caller.answers(LogService.method.tail, [{ streams: [{ stream: "s" }], heartbeatMs: 500 }]);
  await frames.next();
  let state = "open";
  void (async () => {
    for await (const _ of frames);
  })()
    .catch((error) => {
      state = explain(error).code;
    })
    .finally(() => caller.close());
  return () => state;
}

async function dataWithPolicy(folder: string): Promise<string> {
  const data = path.join(folder, "data");
  await storePolicy(data, { roles: new Map(), rules: [{ subject: "*", allow: ["read"], streams: ["s"] }] }, ["s"]);
  return data;
}

for (const { runtime, program } of variantsOf(scaledPrograms)) {
  const options = { ...withOpenssl, ...unless(runtime !== "deno" || hasDeno, "Deno is not installed"), timeout };

  test(`on ${runtime}, trust in a root narrows to one of its intermediate authorities`, options, async () => {
    const folder = temporaryFolder();
    const authority = (name: string, more: Partial<OpensslRequest>) =>
      opensslCertificate(folder, name, { subject: `/CN=${name}`, isAuthority: true, ...more });
    const root = authority("root", {});
    const ours = authority("ours", { issuer: root, options: ["-newkey", "rsa:2048"] });
    const sibling = authority("sibling", { issuer: root });
    const pss = ["-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:32"];
    const below = authority("below", { issuer: ours, options: ["-newkey", "rsa:2048", ...pss] });
    const clientOf = (name: string, issuer: CertificateFiles, ...above: readonly CertificateFiles[]): Credential => {
      const files = opensslCertificate(folder, name, { subject: `/CN=${name}`, issuer });
      const cert = pemOf(files, issuer, ...above);
      return { tls: { ca: pemOf(root), cert, key: fs.readFileSync(files.key) }, headers: {} };
    };
    const kept = [clientOf("a", ours), clientOf("b", below, ours, root)];
    // The last one adds a trusted certificate to its chain, which has not signed it.
    const dropped = [clientOf("c", sibling), clientOf("d", root), clientOf("e", sibling, ours, root)];
    const server = opensslCertificate(folder, "s", {
      subject: "/CN=s",
      issuer: root,
      alternativeNames: "IP:127.0.0.1",
    });
    const trusted = path.join(folder, "trusted.crt");
    fs.writeFileSync(trusted, pemOf(root));
    const args = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", trusted];
    const start = { data: await dataWithPolicy(folder), args, program, ca: pemOf(root) };
    let node = await startNode(start);
    for (const credentials of [kept, dropped]) {
      credentials.push(...(await Promise.all(credentials.map((creator) => createToken(node.url, creator)))));
    }
    const tailsOf = (credentials: readonly Credential[]) =>
      Promise.all(credentials.map((one) => openTail(node.url, one)));
    const [keptTails, droppedTails] = [await tailsOf(kept), await tailsOf(dropped)];
    const assertNarrowed = async () => {
      for (const credential of kept) assert.equal(await statusOf(node.url, credential), 200);
      for (const credential of dropped) assert.equal(await statusOf(node.url, credential), 401);
    };

    fs.writeFileSync(trusted, pemOf(ours));
    await until(
      () => droppedTails.every((state) => state() === "unauthenticated"),
      () => `${droppedTails.map((state) => state())}\n${node.output()}`,
    );
    await assertNarrowed();
    assert.deepEqual(new Set(keptTails.map((state) => state())), new Set(["open"]));
    await node.end("SIGKILL");
    node = await startNode(start);
    await assertNarrowed();
    await node.end("SIGKILL");
  });
}

describe("JWTs", () => {
  async function prepare() {
    const folder = temporaryFolder();
    const known = await Credentials.create(folder);
    const { server, authority } = known;
    const tls = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca];
    const data = await dataWithPolicy(folder);
    const start = (args: readonly string[], wrapper: readonly string[] = []) =>
      startNode({ data, args: [...tls, "--jwt-audiences", audience, ...args], wrapper, ca: authority.pem });
    return { folder, known, start };
  }

  test("a key that leaves the key set takes its tails and access tokens along", { timeout }, async () => {
    const { known, start } = await prepare();
    const node = await start(["--jwt-keys", known.keySet, "--jwt-issuers", issuer]);
    const [stolen, other] = [await known.token("ana"), await known.token("ana", {}, known.rsaKey)];
    const dropped = [stolen, await createToken(node.url, stolen)];
    const kept = [other, await createToken(node.url, other)];
    const tails = await Promise.all([...dropped, ...kept].map((credential) => openTail(node.url, credential)));
    const states = () => tails.map((state) => state());

    // The new key has the id of the stolen one.
    fs.writeFileSync(known.keySet, keySetText((await signingKey(known.signingKey.id)).jwk, known.rsaKey.jwk));
    await until(() => !states().slice(0, 2).includes("open"));
    const statuses = await Promise.all([...dropped, ...kept].map((credential) => statusOf(node.url, credential)));
    assert.deepEqual(statuses, [401, 401, 200, 200]);
    assert.deepEqual(states(), ["unauthenticated", "unauthenticated", "open", "open"]);

    const admin = known.authority.write(
      "admin",
      await known.authority.make({ kind: "client", name: "a", roles: ["admin"] }),
    );
    const flags = ["--ca", known.authority.ca, "--cert", admin.cert, "--key", admin.key];
    const { stdout } = await runCli(node.url, ["tokens", "ls", ...flags]);
    assert.equal(stdout.toString().match(/withdrawn key/g)?.length, 1);
    await node.end("SIGKILL");
  });

  test("several issuers have a key set each, or share one with a warning", { timeout }, async () => {
    const { folder, known, start } = await prepare();
    const [second, key, keySet] = ["https://second.example", await signingKey("2"), path.join(folder, "second.json")];
    fs.writeFileSync(keySet, keySetText(key.jwk));
    const tokens = [
      await known.token("a"),
      await known.token("a", { iss: second, aud: undefined as never, azp: audience }, key),
      await known.token("a", {}, key),
      await known.token("a", { iss: second }),
    ];
    const statusesAt = (url: string) => Promise.all(tokens.map((token) => statusOf(url, token)));

    const pairs = `${issuer}=${known.keySet},${second}=${keySet}`;
    const bound = await start(["--jwt-issuer-keys", pairs, "--jwt-audience-claim", "aud,azp"]);
    assert.deepEqual(await statusesAt(bound.url), [200, 200, 401, 401]);
    const ofSecond = await createToken(bound.url, tokens[1] ?? known.none);
    await bound.end("SIGTERM");
    assert.doesNotMatch(bound.output(), /share the key set/);

    const shared = await start(["--jwt-keys", known.keySet, "--jwt-issuers", `${issuer},${second}`]);
    assert.deepEqual(await statusesAt(shared.url), [200, 401, 401, 200]);
    assert.equal(await statusOf(shared.url, ofSecond), 401);
    await shared.end("SIGTERM");
    assert.match(shared.output(), /2 issuers share the key set .*--jwt-issuer-keys/);
  });

  test("a key set behind a private authority needs the variable that the error names", { timeout }, async () => {
    const { known, start } = await prepare();
    const files = { cert: fs.readFileSync(known.server.cert), key: fs.readFileSync(known.server.key) };
    const keyServer = https.createServer(files, (_, response) => response.end(fs.readFileSync(known.keySet)));
    await new Promise<void>((resolve) => keyServer.listen(0, "127.0.0.1", resolve));
    const address = keyServer.address();
    assert.ok(typeof address === "object");
    const args = ["--jwt-keys", `https://127.0.0.1:${address?.port}/keys`, "--jwt-issuers", issuer];

    const distrusting = await start(args);
    await distrusting.until("it named the variable", () => /NODE_EXTRA_CA_CERTS/.exec(distrusting.output())?.[0]);
    await distrusting.end("SIGTERM");
    const trusting = await start(args, ["env", `NODE_EXTRA_CA_CERTS=${known.authority.ca}`]);
    assert.equal(await statusOf(trusting.url, await known.token("a")), 200);
    await trusting.end("SIGTERM");
    keyServer.close();
  });
});
