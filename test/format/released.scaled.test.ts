/**
 * Data folders of released versions, unpacked from `released/`. Nodes of this version open them, and return the same
 * records and digests as the released command line printed. Of the releases before the latest, only `test:long` opens
 * every folder.
 */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { afterEach, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { brotliDecompressSync } from "node:zlib";
import { Code } from "@connectrpc/connect";
import { pino } from "pino";
import { addKey, keyFilesIn, signWith } from "../../src/cli/access/keys.ts";
import { withClient } from "../../src/cli/common/connection.ts";
import { handleChat, TailraceChatTransport } from "../../src/client/ai/index.ts";
import { postgresStore } from "../../src/client/ai/postgres.ts";
import { http2 } from "../../src/client/http2.ts";
import { connect, text } from "../../src/client/index.ts";
import { createNode } from "../../src/node.ts";
import { TestAuthority } from "../support/certificates.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { isLong } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { needsPostgres, startPostgres } from "../support/postgres.ts";
import {
  fourthReleasedCommit,
  releasedCommit,
  releasedCommits,
  secondReleasedCommit,
  thirdReleasedCommit,
} from "../support/released.ts";
import { withVariables } from "../support/s3-servers.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const archives = fileURLToPath(new URL("./released/", import.meta.url));
const canUnpack = spawnSync("tar", ["--version"]).status === 0;
const peerPorts = [21511, 21512, 21513];

for (const commit of releasedCommits) {
  const opensAll = isLong || commit === releasedCommits.at(-1);
  describe(`data of commit ${commit}`, unless(canUnpack, "tar is needed to unpack the folders"), () => {
    const root = path.join(temporaryFolder(), `released-${commit}`);
    if (canUnpack) {
      const packed = fs.readFileSync(path.join(archives, `${commit}.tar.br`));
      execFileSync("tar", ["-x", "-C", path.dirname(root)], { input: brotliDecompressSync(packed) });
    }
    const running: NodeProcess[] = [];
    // The clusters of all archives have the same peer ports.
    afterEach(async () => void (await Promise.all(running.splice(0).map((node) => node.end("SIGKILL")))));
    const start = async (folder: string, ...args: string[]) => {
      const node = await startNode({ data: path.join(root, folder), args });
      running.push(node);
      return node;
    };
    const startSecured = async (folder: string, ...more: string[]) => {
      const authority = await TestAuthority.create(path.join(root, `${folder}-certs`));
      const { cert, key } = await authority.server();
      const args = ["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca, ...more];
      const node = await startNode({ data: path.join(root, folder), args, ca: authority.pem });
      running.push(node);
      const as = async (name: string, roles: string[]) => {
        const files = authority.write(name, await authority.make({ kind: "client", name, roles }));
        return ["--ca", authority.ca, "--cert", files.cert, "--key", files.key];
      };
      const admin = await as("admin", ["admin"]);
      return { node, as, admin, ca: authority.pem };
    };

    const isFirstRelease = commit === releasedCommit;
    const assertConsumers = async ({ url }: NodeProcess) => {
      if (isFirstRelease) return;
      const cursor = await printed(url, ["cursors", "show", "logs/app", "billing", "--json"]);
      const group = await printed(url, ["groups", "show", "once", "workers", "--json"]);
      assert.match(cursor, /"offset":1500,/);
      assert.match(group, /"oldestOffset":100,/);
      assert.match(group, /"failed"/);
    };

    for (const folder of opensAll ? ["alone", "killed"] : ["killed"]) {
      test(`${folder}: all streams are unchanged`, { timeout: 120_000 }, async () => {
        const node = await start(folder);
        await assertSame(node, path.join(root, folder));
        await assertConsumers(node);
        if (folder !== "killed") return;
        const lines = await runCli(node.url, ["read", "after"]);
        assert.equal(`after ${hashOf(lines.stdout)}`, fs.readFileSync(path.join(root, "killed.lines"), "utf8").trim());
      });
    }

    test("a cluster node that is started as a standalone node is not ready", { timeout: 120_000 }, async () => {
      const dataFolder = path.join(root, "standalone");
      fs.cpSync(path.join(root, "cluster1"), dataFolder, { recursive: true });
      const node = await createNode({
        ...{ dataFolder, listen: { host: "127.0.0.1", port: 0 }, logger: pino({ enabled: false }) },
      });
      try {
        const ready = await fetch(`${node.url}/readyz`);
        assert.deepEqual([ready.status, /Start the node with --peer-listen/.test(await ready.text())], [503, true]);
        const read = (query: string) => fetch(`${node.url}/v1/streams/small/records${query}`);
        assert.equal((await read("?consistency=linearizable")).status, 501);
        assert.equal((await read("")).status, 200);
      } finally {
        await node.close();
      }
    });

    if (opensAll)
      test("a cluster: all streams are unchanged on each node, and accept appends", { timeout: 180_000 }, async () => {
        const seeds = peerPorts.map((port) => `127.0.0.1:${port}`).join(",");
        const nodes = await Promise.all(
          peerPorts.map((port, i) =>
            start(`cluster${i + 1}`, "--node-id", `n${i + 1}`, "--peer-listen", `127.0.0.1:${port}`, "--seeds", seeds),
          ),
        );
        for (const node of nodes) await assertSame(node, path.join(root, "cluster"));
        for (const node of nodes) await assertConsumers(node);
        const receipt = path.join(root, "once-receipt.json");
        const verified = await runCli("", ["verify", "once", "--receipt", receipt, "--server", nodes[0]?.url ?? ""]);
        assert.equal(verified.code, 0, verified.stdout.toString());
        for (const { url } of nodes) {
          const { code, stderr } = await runCli(url, ["append", "small"], Buffer.from("more\n"));
          assert.deepEqual([code, stderr], [0, ""]);
        }
        const newest = async ({ url }: NodeProcess) => (await runCli(url, ["read", "small", "--from", "-3"])).stdout;
        for (const node of nodes) await until(async () => (await newest(node)).equals(moreThrice));
      });

    if (isFirstRelease || !opensAll) return;

    test("a backup is restored with all streams, cursors and groups", { timeout: 120_000 }, async () => {
      await printed("", ["restore", path.join(root, "backup"), "--check"]);
      await printed("", ["restore", path.join(root, "backup"), path.join(root, "restored")]);
      const node = await start("restored");
      await assertSame(node, path.join(root, "alone"));
      await assertConsumers(node);
    });

    test("a secured node keeps its policy and its audit entries", { timeout: 120_000 }, async () => {
      const { node, as, admin } = await startSecured("secured");
      const policy = fs.readFileSync(path.join(root, "secured.policy"), "utf8");
      assert.equal(await printed(node.url, ["acl", "show", ...admin]), policy);
      assert.match(await printed(node.url, ["read", "_audit", ...admin]), /"target":"token:[0-9a-f]{16} for read/);
      await printed(node.url, ["read", "invoices/eu", ...(await as("billing", []))]);
      const denied = await runCli(node.url, ["read", "invoices/eu", ...(await as("visitor", ["reader"]))]);
      assert.match(denied.stderr, /cert:visitor/);
      assert.deepEqual([denied.code, denied.stdout.length], [1, 0]);
    });

    if (commit === secondReleasedCommit) return;

    for (const folder of ["edge", "edge-restored"]) {
      test(`${folder}: closes, forks, defaults, archives and subscriptions are kept`, {
        timeout: 120_000,
      }, async () => {
        const isRestored = folder !== "edge";
        const archive = path.join(root, isRestored ? "edge-backup" : "edge-archive");
        if (isRestored) await printed("", ["restore", archive, path.join(root, folder)]);
        const args = ["--archive", archive, "--push-key", path.join(root, "edge.push-key")];
        // "answers/1" expires in 2035. Unlike the idle lifetime of the chat below, that time passes during an outage too.
        const node = await startNode({ data: path.join(root, folder), args, program: programAt("2034-01-01") });
        running.push(node);
        await assertSame(node, path.join(root, "edge"));
        const described = (name: string) => printed(node.url, ["streams", "describe", name, "--json"]);
        assert.match(await described("answers/1"), /"closed":true,.*"keptUntil":"2035-01-01T/);
        assert.match(await described("answers/2"), /"forkedFrom":\{"source":"answers\/1","sourceId":4,"endOffset":40,/);
        const { defaults } = await withClient(node.url, ({ streams }) => streams.listDefaults({}));
        assert.deepEqual(
          defaults.map(({ prefix }) => prefix),
          ["answers/"],
        );
        assert.match(await printed(node.url, ["push", "ls"]), /^billing .*paused/m);
      });
    }

    if (commit === thirdReleasedCommit) return;

    for (const folder of ["users", "users-restored"]) {
      test(`${folder}: rules, quotas, snapshots, close reasons and chats are kept`, { timeout: 120_000 }, async () => {
        if (folder !== "users")
          await printed("", ["restore", path.join(root, "users-backup"), path.join(root, folder)]);
        const keys = keyFilesIn(path.join(root, `${folder}-keys`), "backend");
        await addKey(keys);
        const jwt = ["--jwt-keys", keys.keySet, "--jwt-issuers", "backend", "--jwt-audiences", "tailrace"];
        const { node, admin, ca } = await startSecured(folder, ...jwt);
        const run = (...args: string[]) => printed(node.url, [...args, ...admin]);
        assert.deepEqual(JSON.parse(await run("acl", "show")).rules, [
          { subject: "jwt:backend:*", allow: ["view", "append", "create"], streams: ["users/{sub}/*"] },
        ]);
        const shared = commit === fourthReleasedCommit ? "" : "rooms/{name}: bytes 33.0 MB\n";
        assert.equal(await run("quotas", "ls"), `${shared}users/{sub}/*: streams 77, bytes 50.0 MB\n`);
        assert.equal((await run("snapshots", "get", "docs/7")).trim(), '{"sum":55}');
        assert.match(await run("streams", "describe", "docs/7", "--json"), /"snapshot":\{"offset":10,/);
        assert.match(await run("streams", "describe", "jobs/1", "--json"), /"closeReason":"stopped"/);

        const token = await signWith(keys.key, { subject: "alice" });
        await using tailrace = connect(node.url, { token, http: http2({ ca }) });
        await assert.rejects(tailrace.stream("users/bob/notes").create(), { code: Code.PermissionDenied });
        const transport = new TailraceChatTransport({ tailrace, prefix: "users/alice/" });
        assert.equal(await chatLines(transport), fs.readFileSync(path.join(root, "users.chat"), "utf8"));
      });
    }

    if (commit === fourthReleasedCommit) return;

    test("a repaired stream keeps its records and its paused retention", { timeout: 120_000 }, async () => {
      const { url } = await start("repaired");
      const described = JSON.parse(await printed(url, ["streams", "describe", "paused", "--json"]));
      const { retentionPaused, branches, settings } = described;
      assert.deepEqual([retentionPaused, branches[0].offset, settings.retentionAgeS], [true, 100, 3_600]);
      await using tailrace = connect(url);
      const stream = tailrace.stream("paused", { codec: text });
      const offsets: number[] = [];
      for await (const { offset } of stream.read()) offsets.push(offset);
      assert.deepEqual(offsets, [...Array(100).keys()]);
      assert.equal((await stream.append("more")).offset, 100);
      assert.match(await printed(url, ["streams", "resume-retention"]), /of 1 paused stream/);
    });

    test("a chat in Postgres is loaded and listed", { timeout: 120_000, ...needsPostgres }, async (t) => {
      const postgres = await startPostgres();
      t.after(() => postgres.stop());
      // The dump clears the search path of its connection.
      const connection = await postgres.pool.connect();
      await connection
        .query(fs.readFileSync(path.join(root, "postgres.sql"), "utf8"))
        .finally(() => connection.release(true));
      const store = postgresStore(postgres.pool);
      await store.createTable();
      await using tailrace = connect((await start("empty")).url);
      const place = { tailrace, prefix: "users/alice/" };
      const answer = () => assert.fail("nobody has asked");
      const fetch = (_: unknown, init?: RequestInit) =>
        handleChat(new Request("http://localhost/api/chat", init), { ...place, store, answer });
      const transport = new TailraceChatTransport({ ...place, store: true, fetch });
      assert.equal(await chatLines(transport), fs.readFileSync(path.join(root, "postgres.chat"), "utf8"));
    });
  });
}

/** The command line, with a wall clock that begins at this date. */
function programAt(date: string): string[] {
  const file = path.join(temporaryFolder(), "hours");
  fs.writeFileSync(file, String(Math.round((Date.parse(date) - Date.now()) / 3_600_000)));
  const source = (name: string) => path.join(import.meta.dirname, name);
  const preload = ["--preload", source("../cluster/support/shifted-clock.ts")];
  return withVariables({ SHIFTED_HOURS_FILE: file }, [process.execPath, ...preload, source("../../src/cli/main.ts")]);
}

/** The texts of the chat "trip", and the list of chats. */
async function chatLines(transport: TailraceChatTransport): Promise<string> {
  const [{ messages }, { chats }] = [await transport.load("trip"), await transport.list()];
  return [
    ...messages.map(({ role, parts }) => `${role}: ${parts.flatMap((part) => ("text" in part ? part.text : []))}\n`),
    ...chats.map(({ id, title }) => `listed: ${id}, ${title}\n`),
  ].join("");
}

const moreThrice = Buffer.from("more\nmore\nmore\n");

/** The output of a command that must succeed. */
async function printed(url: string, args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runCli(url, args);
  assert.equal(code, 0, stderr);
  return stdout.toString();
}

function hashOf(bytes: Uint8Array): string {
  return createHash("sha256").update(bytes).digest("hex");
}

/** Compares each stream with the output of the released version. */
async function assertSame({ url }: NodeProcess, folder: string): Promise<void> {
  const lines = (name: string) => fs.readFileSync(name, "utf8").trim().split("\n");
  for (const line of lines(`${folder}.expected`)) {
    const [stream = "", hash] = line.split(" ");
    assert.equal(hashOf((await runCli(url, ["read", stream, "--json"])).stdout), hash, stream);
  }
  for (const line of lines(`${folder}.expected.describe`)) {
    const { name, id, logStart, highWatermark, digest, nextIndex } = JSON.parse(line);
    const { stream: now } = await withClient(url, ({ streams }) => streams.getStream({ name }));
    assert.ok(now, name);
    assert.deepEqual([now.id, now.logStart, now.highWatermark].map(Number), [id, logStart, highWatermark], name);
    // A cluster appends control batches when it elects a leader, which changes the digest.
    if (Number(now.nextIndex) === nextIndex) assert.equal(Buffer.from(now.digest).toString("hex"), digest, name);
  }
}
