/** Requests to buckets that are slow, busy or private, on each runtime. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import * as fs from "node:fs";
import { after, before, describe, test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { backupScene, fill, run, runOk } from "../support/backups.ts";
import { TestAuthority } from "../support/certificates.ts";
import { variantsOf } from "../support/long.ts";
import { MemoryBucket, rejectWith } from "../support/memory-bucket.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";

const { newPath, start } = backupScene();
let url: string;
before(async () => {
  compileForNode();
  ({ url } = await start());
  await fill(connect(url), "s", 2);
});
after(removeCompiled);

for (const { runtime, program } of variantsOf(runtimePrograms)) {
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "Deno is not installed"), () => {
    test("a private authority is trusted if a variable names it, and the error says which", async () => {
      const authority = await TestAuthority.create(newPath());
      const { cert, key } = await authority.server();
      const bucket = await MemoryBucket.start({ cert: fs.readFileSync(cert), key: fs.readFileSync(key) });
      const having = (...variables: string[]) =>
        bucket.program([`AWS_ENDPOINT_URL=https://127.0.0.1:${bucket.port}`, ...variables], program);
      const { code, stderr } = await run(url, ["backup", bucket.place], having());
      assert.deepEqual([code, /set AWS_CA_BUNDLE or NODE_EXTRA_CA_CERTS/.test(stderr)], [1, true], stderr);
      await runOk(url, ["backup", bucket.place], having(`AWS_CA_BUNDLE=${authority.ca}`));
      for (const bundle of ["", (await TestAuthority.create(newPath())).ca]) {
        const extra = having(`AWS_CA_BUNDLE=${bundle}`, `NODE_EXTRA_CA_CERTS=${authority.ca}`);
        await runOk("", ["backup", bucket.place, "--list"], extra);
      }
    });

    test("bodies are signed, and a timeout or a broken response is retried", async () => {
      const bucket = await MemoryBucket.start();
      const failed = new Set<string>();
      bucket.before = async ({ line }, response) => {
        const verb = line.slice(0, 3);
        if (failed.has(verb)) return;
        failed.add(verb);
        if (verb === "PUT") rejectWith(response, 400, "RequestTimeout");
        if (verb !== "GET") return;
        await new Promise((resolve) => response.writeHead(200, { "content-length": 100 }).write("half", resolve));
        throw new Error("closes the connection");
      };
      await runOk(url, ["backup", bucket.place], bucket.program([], program));
      for (const { headers, body } of bucket.requests)
        assert.equal(headers["x-amz-content-sha256"], createHash("sha256").update(body).digest("hex"));
      assert.ok(![...bucket.objects.keys()].some((key) => key.startsWith("damaged/")));
    });
  });
}

test("a forbidden object counts as damage of that object alone", async () => {
  const bucket = await MemoryBucket.start();
  await runOk(url, ["backup", bucket.place], bucket.program());
  bucket.before = ({ line }, response) => {
    if (/^GET .*logs\/[1-9]/.test(line)) rejectWith(response, 403, "AccessDenied");
  };
  const { code, stdout, stderr } = await run("", ["restore", bucket.place, "--check"], bucket.program());
  assert.deepEqual([code, /^stream "s": offsets up to 1 are damaged/.test(stdout)], [1, true], stderr);
  assert.match(stderr, /is unreadable: AccessDenied/);
});

test("cold files are no loss for a restore, and the next backup copies them again", async () => {
  const bucket = await MemoryBucket.start();
  await runOk(url, ["backup", bucket.place], bucket.program());
  for (const [key, object] of bucket.objects) object.isCold = /^logs\/[1-9]/.test(key);
  const { code, stderr } = await run("", ["restore", bucket.place, newPath(), "--accept-loss"], bucket.program());
  assert.deepEqual([code, /restore-object/.test(stderr), /damaged|accept-loss/.test(stderr)], [1, true, false], stderr);
  assert.match((await run(url, ["backup", bucket.place], bucket.program())).stderr, /1 file in a cold storage class/);
  await runOk("", ["restore", bucket.place, "--check"], bucket.program());
});

test("--keep warns of a cold manifest, and keeps that backup with its files", async () => {
  const bucket = await MemoryBucket.start();
  await using client = connect(url);
  const backUp = async (...flags: string[]) => {
    const { code, stdout, stderr } = await run(url, ["backup", bucket.place, "--json", ...flags], bucket.program());
    assert.equal(code, 0, stderr);
    return { ...JSON.parse(stdout), stderr };
  };
  await fill(client, "gone", 1);
  await backUp();
  const [key, manifest] = [...bucket.objects].find(([name]) => name.startsWith("backups/")) ?? assert.fail();
  await backUp();
  await client.services.streams.deleteStream({ name: "gone" });
  manifest.isCold = true;
  const { removed, stderr } = await backUp("--keep", "1");
  assert.deepEqual([removed.length, stderr.includes(key), /frees no space/.test(stderr)], [1, true, true], stderr);
  manifest.isCold = false;
  const name = key.slice("backups/".length, -".json".length);
  await runOk("", ["restore", bucket.place, "--check", "--backup", name], bucket.program());
  assert.ok((await backUp("--keep", "1")).removed.includes(name));
});

test("expired credentials are loaded again, and the request is retried once", async () => {
  const [bucket, file] = [await MemoryBucket.start(), newPath()];
  const issue = (id: string) =>
    fs.writeFileSync(file, `[default]\naws_access_key_id = ${id}\naws_secret_access_key = s`);
  const program = bucket.program([
    "AWS_ACCESS_KEY_ID=",
    "AWS_SECRET_ACCESS_KEY=",
    `AWS_SHARED_CREDENTIALS_FILE=${file}`,
  ]);
  issue("old");
  bucket.before = (_, response) => rejectWith(response, 400, "ExpiredToken");
  assert.deepEqual([(await run(url, ["backup", bucket.place], program)).code, bucket.requests.length], [1, 2]);
  bucket.before = ({ headers }, response) => {
    if (!headers.authorization?.includes("=old/")) return;
    issue("new");
    rejectWith(response, 400, "ExpiredToken");
  };
  await runOk(url, ["backup", bucket.place], program);
});

test("a redirect names the bucket's region", async () => {
  const bucket = await MemoryBucket.start();
  bucket.before = (_, response) =>
    rejectWith(response.setHeader("x-amz-bucket-region", "eu-west-3"), 301, "PermanentRedirect");
  const { stderr } = await run(url, ["backup", bucket.place], bucket.program());
  assert.match(stderr, /The bucket is in eu-west-3: set AWS_REGION/);
});

test("the virtual style names the bucket in the host", async () => {
  const bucket = await MemoryBucket.start();
  // The server is its own proxy, so that no name needs to be resolved.
  const proxy = `http://127.0.0.1:${bucket.port}`;
  const variables = [
    ...[`HTTP_PROXY=${proxy}`, `http_proxy=${proxy}`, "NO_PROXY=127.0.0.1", "no_proxy=127.0.0.1"],
    ...[`AWS_ENDPOINT_URL=http://localhost:${bucket.port}`, "AWS_S3_ADDRESSING_STYLE=virtual"],
  ];
  await runOk(url, ["backup", "s3://named"], bucket.program(variables, runtimePrograms[0]?.program));
  assert.deepEqual(
    new Set(bucket.requests.map(({ headers }) => headers.host)),
    new Set([`named.localhost:${bucket.port}`]),
  );
  assert.deepEqual(new Set([...bucket.objects.keys()].map((key) => key.split("/")[0])), new Set(["logs", "backups"]));
});

test("a key that may only read can check and restore a damaged backup", async () => {
  const bucket = await MemoryBucket.start();
  const { streams } = JSON.parse(await runOk(url, ["backup", bucket.place, "--json"], bucket.program()));
  bucket.objects.delete([...bucket.objects.keys()].find((key) => key.includes(`/${streams[0].streamId}/`)) ?? "");
  bucket.before = ({ line }, response) => /^(PUT|DELETE)/.test(line) && rejectWith(response, 403, "AccessDenied");
  const { stdout, stderr } = await run("", ["restore", bucket.place, "--check"], bucket.program());
  assert.match(stdout + stderr, /offsets up to 1 are damaged.*delete the damaged files/s);
  await runOk("", ["restore", bucket.place, newPath(), "--accept-loss"], bucket.program());
});
