/** Access tokens of the command line, against a node that accepts them. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as fs from "node:fs";
import * as http2 from "node:http2";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import type { PeerCertificate, TLSSocket } from "node:tls";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, createContextKey, createContextValues, type HandlerContext } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { ClusterService } from "../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { LogService, TailResponseSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { BatchSchema, RecordsSchema } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { TestAuthority } from "../support/certificates.ts";
import { runCli, startCli } from "../support/cli.ts";
import { keySetText, type SigningKey, signingKey, signToken } from "../support/key-server.ts";
import { cliCommand, type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const issuer = "https://login.example.com";
/** The common name of the client's certificate. */
const certificateName = createContextKey("");
let authority: TestAuthority;
let key: SigningKey;
let node: NodeProcess;
let start: (key: SigningKey) => Promise<NodeProcess>;
let administrator: readonly string[];

before(
  async () => {
    authority = await TestAuthority.create(path.join(folder, "certs"));
    key = await signingKey("k");
    const { cert, key: certKey } = await authority.server();
    const args = ["--tls-cert", cert, "--tls-key", certKey, "--client-ca", authority.ca];
    start = async ({ id, jwk }) => {
      const tokens = ["--jwt-keys", file(`${id}.json`, keySetText(jwk)), "--jwt-issuers", issuer];
      return await startNode({
        data: path.join(folder, "data"),
        args: [...args, ...tokens, "--jwt-audiences", "tailrace"],
        ca: authority.pem,
      });
    };
    node = await start(key);
    const admin = await authority.make({ kind: "client", name: "admin", roles: ["admin"] });
    const files = authority.write("admin", admin);
    administrator = ["--ca", authority.ca, "--cert", files.cert, "--key", files.key];
    const allow = ["acl", "allow", `jwt:${issuer}:ana`, "append,read,create", "*"];
    const { code, stderr } = await runCli(node.url, [...allow, ...administrator]);
    assert.equal(code, 0, stderr);
  },
  { timeout },
);
after(async () => {
  await node.end("SIGTERM");
});

/** Writes a file, and returns its path. */
function file(name: string, text: string): string {
  const full = path.join(folder, name);
  fs.writeFileSync(full, text);
  return full;
}

/** The command line, with these variables. */
const withVariables = (...variables: readonly string[]) => ["env", ...variables, ...cliCommand];

test("a token comes from a variable, a file or a pipe", { timeout }, async () => {
  const exp = Math.floor(Date.now() / 1000) + 600;
  const token = await signToken(key, { iss: issuer, aud: "tailrace", sub: "ana", exp });
  const saved = file("token", `${token}\n`);
  const list = ["streams", "ls", "--ca", authority.ca];
  const piped = ["sh", "-c", 'token=$1; shift; printf %s "$token" | "$@"', "sh", token, ...cliCommand];
  const runs = {
    variable: runCli(node.url, list, undefined, withVariables(`TAILRACE_TOKEN=${token}`)),
    flag: runCli(node.url, [...list, "--token-file", saved]),
    "variable with the file": runCli(node.url, list, undefined, withVariables(`TAILRACE_TOKEN_FILE=${saved}`)),
    "flag before variable": runCli(
      node.url,
      [...list, "--token-file", saved],
      undefined,
      withVariables("TAILRACE_TOKEN=x"),
    ),
    pipe: runCli(node.url, [...list, "--token-file", "/dev/stdin"], undefined, piped),
  };
  for (const [name, run] of Object.entries(runs)) {
    const { code, stderr } = await run;
    const none = "tailrace: found no stream that you have permission to read\n";
    assert.deepEqual({ name, code, stderr }, { name, code: 0, stderr: none });
  }
  const { stderr } = await runCli(node.url, ["groups", ...list.slice(1), "--token-file", saved]);
  assert.equal(stderr, "tailrace: found no group that you have permission to read\n");
});

test("an invalid token is reported without being printed", { timeout }, async () => {
  const cases = [
    { flags: ["--token-file", path.join(folder, "missing")], says: /cannot read .*missing: there is no such file/ },
    { flags: ["--token-file", file("empty", "\n")], says: /empty is empty\. Put an access token into it/ },
    { flags: ["--token-file", file("json", '{"token":"secret"}')], says: /json has no access token: it must contain/ },
    { variables: ["TAILRACE_TOKEN=Bearer secret"], says: /TAILRACE_TOKEN has no access token/ },
    { variables: ["TAILRACE_TOKEN=secret", "TAILRACE_TOKEN_FILE=a"], code: 2, says: /both set: unset one of them/ },
    { flags: ["--token", "secret"], code: 2, says: /unknown option '--token'/ },
  ];
  for (const { flags = [], variables = [], code = 1, says } of cases) {
    const result = await runCli(node.url, ["streams", "ls", ...flags], undefined, withVariables(...variables));
    assert.match(result.stderr, says);
    assert.doesNotMatch(result.stderr, /secret/);
    assert.equal(result.code, code);
  }
});

test("a token is not sent without TLS to another machine", { timeout }, async () => {
  let connections = 0;
  const server = net.createServer((socket) => {
    connections++;
    socket.destroy();
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = server.address();
  assert.ok(typeof address === "object" && address);
  const program = withVariables("TAILRACE_TOKEN=secret");
  // This address reaches this machine, but is not a loopback address.
  const other = await runCli(`http://0.0.0.0:${address.port}`, ["streams", "ls"], undefined, program);
  assert.match(other.stderr, /the access token is not sent to http:\/\/0\.0\.0\.0:\d+: without TLS, others .* https:/);
  assert.deepEqual([other.code, connections], [2, 0]);
  await runCli(`http://127.0.0.1:${address.port}`, ["streams", "ls"], undefined, program);
  assert.ok(connections > 0);
  server.close();
});

describe("read --follow, cluster status --watch and a long append outlive", () => {
  const kinds = {
    "a token that is replaced in its file": async () => {
      const saved = file("short", "old");
      return { flags: ["--token-file", saved], renew: async () => fs.writeFileSync(saved, "new") };
    },
    "a certificate that is renewed": async () => {
      const { cert, key: certKey } = await authority.client("old");
      const renew = async () => {
        const renewed = await authority.make({ kind: "client", name: "new", roles: [] });
        fs.writeFileSync(certKey, renewed.key);
        fs.writeFileSync(cert, renewed.certificate);
      };
      return { flags: ["--cert", cert, "--key", certKey], renew };
    },
  };
  for (const [name, prepare] of Object.entries(kinds))
    test(name, { timeout }, async () => {
      const { flags, renew } = await prepare();
      const served: string[] = [];
      let expire = () => {};
      const expired = new Promise<void>((resolve) => {
        expire = resolve;
      });
      let keptAliveWith = "";
      const credentialOf = ({ requestHeader, values }: HandlerContext) =>
        requestHeader.get("authorization")?.replace("Bearer ", "") ?? values.get(certificateName);
      /** Returns at once for the new credential. For the old one, waits until it expires, then fails the call. */
      const serve = async (call: string, context: HandlerContext) => {
        const shown = credentialOf(context);
        served.push(`${call} with ${shown}`);
        if (shown === "new") return;
        await expired;
        throw new ConnectError("expired", Code.Unauthenticated);
      };
      const position = { streamId: 1n, startOffset: 0n, nextOffset: 1n };
      const adapter = connectNodeAdapter({
        contextValues: ({ socket }) => {
          // If the client has no certificate, the result depends on the runtime.
          const certificate: PeerCertificate | undefined = (socket as TLSSocket).getPeerCertificate();
          return createContextValues().set(certificateName, String(certificate?.subject?.CN));
        },
        routes(router) {
          router.service(LogService, {
            read: () => ({ streamId: 1n, highWatermark: 0n }),
            async *tail(_, context) {
              yield create(TailResponseSchema, { frame: { case: "heartbeat", value: {} } });
              await serve("tail", context);
              const records = [{ value: Buffer.from("a") }];
              const payload = toBinary(RecordsSchema, create(RecordsSchema, { records }));
              const batch = create(BatchSchema, { payload, recordCount: 1 });
              yield create(TailResponseSchema, { frame: { case: "batch", value: batch } });
            },
            async *appendStream(requests, context) {
              await serve("append", context);
              for await (const _ of requests) yield { appended: position };
            },
          });
          router.service(StreamService, {
            keepAlive(_, context) {
              keptAliveWith = credentialOf(context);
              return { streamId: 1n, writerTimeoutS: 1 };
            },
          });
          router.service(ClusterService, {
            async *watchServers(_, context) {
              yield {};
              await serve("watch", context);
              await new Promise(() => {});
            },
          });
        },
      });
      const { cert, key: certKey } = await authority.server("mock");
      const clients = { ca: authority.pem, requestCert: true, rejectUnauthorized: false };
      const options = { cert: fs.readFileSync(cert), key: fs.readFileSync(certKey), ...clients };
      const server = http2.createSecureServer(options, adapter);
      server.listen(0, "127.0.0.1");
      await once(server, "listening");
      const address = server.address();
      assert.ok(typeof address === "object" && address);
      const url = `https://127.0.0.1:${address.port}`;
      const run = (...args: readonly string[]) => startCli(url, [...args, "--ca", authority.ca, ...flags]);
      const reader = run("read", "a", "--follow", "--count", "1");
      const writer = run("append", "a", "--quiet");
      const watcher = run("cluster", "status", "--watch");
      await until(() => served.length === 3);
      await renew();
      // The append must notice the new credential even if a call in the background has presented it first.
      await until(() => keptAliveWith === "new");
      expire();
      const errors = () => reader.stderr() + writer.stderr() + watcher.stderr();
      await until(
        () => served.length >= 6 || errors() !== "",
        () => served.join(),
      );
      assert.equal(errors(), "");
      await writer.write(Buffer.from("a\n"));
      writer.closeInput();
      for (const { ended } of [reader, writer]) {
        const { code, stderr } = await ended;
        assert.deepEqual({ code, stderr }, { code: 0, stderr: "" });
      }
      watcher.kill("SIGTERM");
      assert.equal((await watcher.ended).stderr, "");
      assert.equal((await reader.ended).stdout.toString(), "a\n");
      const calls = ["append", "tail", "watch"];
      assert.deepEqual(
        served.toSorted(),
        calls.flatMap((call) => [`${call} with new`, `${call} with old`]),
      );
      server.close();
    });
});

test("blocked administrators get back in with a key set of their own", { timeout }, async () => {
  const anaBy = async (signer: SigningKey, ...args: readonly string[]) => {
    const exp = Math.floor(Date.now() / 1000) + 600;
    const token = await signToken(signer, { iss: issuer, aud: "tailrace", sub: "ana", exp });
    return await runCli(node.url, [...args, "--ca", authority.ca], undefined, withVariables(`TAILRACE_TOKEN=${token}`));
  };
  const show = async () => await runCli(node.url, ["acl", "show", ...administrator]);
  const allowed = await runCli(node.url, ["acl", "allow", `jwt:${issuer}:ana`, "administer", ...administrator]);
  assert.equal(allowed.code, 0, allowed.stderr);
  const blocked = await anaBy(key, "acl", "block", "cert:*");
  assert.equal(blocked.code, 0, blocked.stderr);
  assert.match((await show()).stderr, /blocks/);

  const own = await signingKey("own");
  await node.end("SIGTERM");
  node = await start(own);
  const unblocked = await anaBy(own, "acl", "unblock", "cert:*");
  assert.equal(unblocked.code, 0, unblocked.stderr);
  assert.equal((await show()).code, 0);
});

test("a command says that a token from a variable takes precedence over the certificate", { timeout }, async () => {
  const exp = Math.floor(Date.now() / 1000) + 600;
  const token = await signToken(key, { iss: issuer, aud: "tailrace", sub: "ana", exp });
  const tokenFile = file("precedence", token);
  const stderrOf = async (variables: readonly string[], ...args: readonly string[]) =>
    (await runCli(node.url, ["streams", "ls", "--json", ...args], undefined, withVariables(...variables))).stderr;
  const [, ca = "", , cert, , certKey] = administrator;
  const certificate = [`TAILRACE_CERT=${cert}`, `TAILRACE_KEY=${certKey}`];
  assert.match(
    await stderrOf([`TAILRACE_TOKEN=${token}`], ...administrator),
    /TAILRACE_TOKEN is set, .* not by --cert/,
  );
  assert.match(
    await stderrOf([`TAILRACE_TOKEN_FILE=${tokenFile}`, ...certificate], "--ca", ca),
    /TAILRACE_TOKEN_FILE is set, .* not by TAILRACE_CERT/,
  );
  assert.doesNotMatch(await stderrOf([], ...administrator, "--token-file", tokenFile), /is set/);
});
