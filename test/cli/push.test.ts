/** `tailrace push`, against `tailrace dev --push`. The endpoint verifies each request with `standardwebhooks`. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { Webhook } from "standardwebhooks";
import { connect } from "../../src/client/index.ts";
import { unpackBundle } from "../support/bundle.ts";
import { runCli } from "../support/cli.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const options = { timeout: 120_000 };
const folder = temporaryFolder();
let dev: DevCluster;
let url: string;

before(async () => {
  dev = await startDev({ nodes: 1, push: true });
  [url = ""] = dev.urls;
}, options);
after(() => dev.end("SIGTERM"));

async function run(args: readonly string[], input?: string, server = url) {
  const { code, stdout, stderr } = await runCli(server, args, input === undefined ? undefined : Buffer.from(input));
  return { code, stdout: stdout.toString(), stderr };
}

/** Runs `tailrace push ARGS`, which must succeed. */
async function push(...args: string[]) {
  const result = await run(["push", ...args]);
  assert.equal(result.code, 0, result.stderr);
  return result;
}

const shown = async (name: string) => JSON.parse((await push("show", name, "--json")).stdout);

test("a record that causes a 503 is dead once others succeed, or with --count-unavailable", options, async () => {
  await using receiver = await startPushReceiver({
    answer: ({ records }) => (records[0]?.value === "bad" ? 503 : 204),
  });
  await using tailrace = connect(url);
  const append = (stream: string, value: string) =>
    tailrace.services.log.append({ stream, records: [{ value: Buffer.from(value) }] });
  const lag = async () => (await tailrace.services.push.getSubscription({ name: "cpu" })).subscription?.lag;
  await append("cpu-dead", "first");
  const flags = ["--secret", receiver.secret, "--order", "stream", "--dead-letters", "cpu-dead", "--deliveries", "1"];
  await push("set", "cpu", "cpu/*", receiver.url, ...flags);
  await append("cpu/a", "bad");
  await append("cpu/a", "next");
  await until(async () => {
    await append("cpu/b", "good");
    return receiver.requests.some(({ records }) => records[0]?.value === "next");
  });
  await until(async () => (await lag()) === 0n);

  await append("cpu/a", "bad");
  await until(async () => (await shown("cpu")).state === "backing_off");
  await push("set", "cpu", "--count-unavailable");
  await until(async () => (await lag()) === 0n);
  const counts = async (...args: string[]) =>
    JSON.parse((await push("set", "cpu", "--json", ...args)).stdout).countUnavailable;
  assert.deepEqual([await counts("--batch", "2"), await counts("--no-count-unavailable")], [true, undefined]);
  await push("rm", "cpu");
});

test("the printed secret verifies binary, non-ASCII and large records, alone and in batches", options, async () => {
  await using receiver = await startPushReceiver();
  await using tailrace = connect(url);
  const { stdout, stderr } = await push("set", "all", "all/*", receiver.url, "--batch", "50", "--order", "stream");
  assert.match(stdout, /^whsec_[\w+/]{43}=\n$/);
  assert.match(stderr, /^tailrace: created all: all\/\* to http:\S+ Keep its signing secret/);
  receiver.secret = stdout.trim();
  const values = [
    Buffer.from([0xff, 0, 0xc3]),
    Buffer.from('\ufeffgrüß "🙂"\u2028\n'),
    Buffer.alloc(0),
    Buffer.alloc(1_000_000, 1),
    Buffer.alloc(1_000_000, 0xfe),
    ...Array.from({ length: 120 }, (_, at) => Buffer.from(`${at}`)),
  ];
  await tailrace.services.log.append({ stream: "all/a", records: values.map((value) => ({ value })) });
  const records = await receiver.records(values.length);
  const received = records.map(({ value, valueBase64 = "" }) =>
    value === undefined ? Buffer.from(valueBase64, "base64") : Buffer.from(value),
  );
  assert.deepEqual(received, values);
  assert.equal(Math.max(...receiver.requests.map(({ records }) => records.length)), 50);
});

test("after a rotation, both secrets verify a request", options, async () => {
  await using receiver = await startPushReceiver();
  const given = await run(["push", "set", "turn", "turn", receiver.url, "--secret-file", "-"], `${receiver.secret}\n`);
  assert.deepEqual([given.code, given.stdout], [0, ""], given.stderr);
  const { stdout, stderr } = await push("rotate", "turn");
  assert.match(stderr, /The previous one also signs until \d{4}-/);
  await run(["append", "turn"], "a\n");
  await receiver.records(1);
  for (const { body, headers } of receiver.requests) new Webhook(stdout.trim()).verify(body, headers);
});

test("set changes only the given settings, and says when a new URL drops the headers", options, async () => {
  await using receiver = await startPushReceiver();
  const file = path.join(folder, "headers.txt");
  fs.writeFileSync(file, "\ufeffAuthorization: Bearer hidden:value\r\n\r\n");
  await run(["append", "kept"], "old\n");
  const flags = ["--secret", receiver.secret, "--header", "X-Team:a", "--header-file", file, "--timeout", "2m"];
  await push("set", "kept", "kept", `${receiver.url}/hidden?hidden`, "--from", "earliest", ...flags);
  await receiver.records(1);
  const [{ path: called, headers } = assert.fail()] = receiver.requests;
  assert.deepEqual(
    [called, headers["authorization"], headers["x-team"]],
    ["/hidden?hidden", "Bearer hidden:value", "a"],
  );

  assert.match((await push("set", "kept", "--batch", "7", "--from", "1h")).stderr, /--from has no effect/);
  const { batch, timeoutMs, headerNames, origin } = await shown("kept");
  assert.deepEqual([batch, timeoutMs, headerNames.length, origin], [7, 120_000, 2, receiver.url]);

  const bundle = path.join(folder, "bundle.tar.gz");
  await run(["debug", "bundle", "--output", bundle]);
  const files = unpackBundle(bundle);
  assert.match(files.get("subscriptions.ndjson") ?? "", /"name":"kept"/);
  for (const text of [...files.values(), (await push("show", "kept")).stdout, dev.output()]) {
    assert.doesNotMatch(text, /hidden[?:]|whsec_/);
  }

  assert.match((await push("set", "kept", `${receiver.url}/new`)).stderr, /the stored headers were dropped/);
  assert.deepEqual((await shown("kept")).headerNames, []);
});

test("ls and show report a failure, resume retries it, and replay sends it again", options, async () => {
  await using receiver = await startPushReceiver({
    answer: (_, response) => void response.writeHead(500, { "retry-after": "600" }).end(),
  });
  await push("set", "failing", "failing", receiver.url, "--secret", receiver.secret);
  await run(["append", "failing"], "a\n");
  await until(async () => (await shown("failing")).nextAttempt !== undefined);
  assert.match(
    (await push("ls")).stdout,
    /^failing +failing +http:\S+ +retrying +1 +0 +\d\S+Z +\S+Z the endpoint answered 500$/m,
  );
  assert.match(
    (await push("show", "failing")).stdout,
    /^last error +\S+Z the endpoint answered 500 \(failing, offset 0\)$/m,
  );

  assert.equal((await push("pause", "failing")).stdout, "paused failing\n");
  assert.match((await push("ls")).stdout, /^failing is paused: It was paused on request/m);
  assert.match((await push("set", "failing", receiver.url)).stderr, /still paused.*tailrace push resume failing/);
  receiver.answer = () => 200;
  assert.equal((await push("resume", "failing")).stdout, "resumed failing\n");
  await until(async () => (await shown("failing")).lag === 0);
  await push("replay", "failing", "--from", "earliest");
  await receiver.records(3);
  const [first, retry, replay] = receiver.requests.map(({ id }) => id);
  assert.deepEqual([retry === first, replay === first], [true, false]);
  await push("pause", "failing");
  assert.match((await push("replay", "failing", "--from", "earliest")).stderr, /still paused/);

  assert.equal((await run(["__complete", "tailrace push show fai"])).stdout, "words\nfailing\n");
  const removed = await run(["push", "rm", "absent", "failing"]);
  assert.deepEqual([removed.code, removed.stdout], [4, "deleted failing\n"]);
  assert.equal((await run(["push", "show", "failing"])).code, 4);
});

test("a wrong command line is explained without quoting a secret", options, async () => {
  const endpoint = `${url}/hidden`;
  const cases = [
    [["set", "a", folder, process.execPath, endpoint], /the shell has replaced the pattern/],
    [["set", "a", endpoint, "orders"], /give one pattern, then one URL/],
    [["set", "a", "orders", ""], /the pattern or the URL is empty/],
    [["set", "a", "--header", "Bearer hidden"], /--header is not a header/],
    [["set", "a", "--header-file", "Authorization: hidden"], /cannot read --header-file: there is no such file/],
    [["set", "a", "--secret-file", "-", "--header-file", "-"], /only one of .* can read standard input/],
    [["set", "a", "--timeout", "30"], /Give a time from 1s to 15m\. Each number needs a unit/],
    [["rotate", "a", "--secret", ""], /the secret is empty/],
    [["replay", "a", "--from", "17"], /--from 17 is an offset, but/],
    [["replay", "a"], /either --from TIME or --dead-letters/],
  ] as const;
  for (const [args, message] of cases) {
    const { code, stderr } = await run(["push", ...args]);
    assert.match(stderr, message);
    assert.deepEqual([code, stderr.includes("hidden")], [2, false]);
  }
});

test("a rotation whose response is lost is not repeated, and the command says what to check", options, async () => {
  await using receiver = await startPushReceiver();
  await push("set", "lost", "lost", receiver.url);
  let lost = 0;
  const proxy = net.createServer((client) => {
    const node = net.connect(Number(new URL(url).port), "127.0.0.1");
    for (const socket of [client, node]) socket.on("error", () => {});
    client.pipe(node).on("data", (bytes: Buffer) => {
      if (!bytes.includes("whsec_")) return void client.write(bytes);
      lost++;
      client.destroy();
      node.destroy();
    });
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const { port } = proxy.address() as net.AddressInfo;
  const { code, stderr } = await run(["push", "rotate", "lost"], undefined, `http://127.0.0.1:${port},${url}`);
  proxy.close();
  assert.match(stderr, /The secret may have been replaced: .* tailrace push show lost/);
  assert.deepEqual([code, lost], [5, 1]);
});
