/** `tailrace copy` with nodes that are down, lag or reject a stream. */
import assert from "node:assert/strict";
import { createServer } from "node:http2";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { type DescMethodUnary, fromBinary, type Message, type MessageShape, toBinary } from "@bufbuild/protobuf";
import { Semaphore } from "../../src/base/semaphore.ts";
import { Side } from "../../src/cli/copy/side.ts";
import { StreamCopy } from "../../src/cli/copy/stream-copy.ts";
import { AccessService } from "../../src/wire/gen/tailrace/v1/access_pb.ts";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService, StreamState } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { backupScene, run } from "../support/backups.ts";
import { startCli } from "../support/cli.ts";
import { listen } from "../support/faulty-link.ts";
import { longTest } from "../support/long.ts";
import { until } from "../support/until.ts";
import { restartingNode } from "./support.ts";

const options = { timeout: 120_000 };
const scene = backupScene();
const source = restartingNode(scene.newPath());
const target = restartingNode(scene.newPath());

function follow(pattern: string, { from = source.url(), to = target.url() } = {}) {
  const follower = startCli(to, ["copy", pattern, "--from", from, "--follow"]);
  const endOf = (name: string) =>
    target
      .client()
      .streams.getStream({ name })
      .then(
        ({ stream }) => stream?.highWatermark,
        () => undefined,
      );
  return {
    stderr: follower.stderr,
    untilEnd: (name: string, end: bigint) => until(async () => (await endOf(name)) === end, follower.stderr),
    untilPrints: (line: RegExp) => until(() => line.test(follower.stderr()), follower.stderr),
    [Symbol.dispose]: () => follower.kill("SIGKILL"),
  };
}

/** Another address of a node. It passes the responses of one RPC to `change`, which may also delay them. */
async function relayTo<Method extends DescMethodUnary>(
  url: string,
  { name, output }: Method,
  change: (response: MessageShape<Method["output"]>, index: number) => unknown,
) {
  let count = 0;
  const paths: string[] = [];
  const passed = (entries: Iterable<[string, unknown]>) =>
    Object.fromEntries(
      [...entries].flatMap(([key, value]) => (/^(content-type|tailrace-)/.test(key) ? [[key, `${value}`]] : [])),
    );
  const server = createServer((request, response) => {
    paths.push(request.url);
    const relay = async () => {
      const [headers, body] = [passed(Object.entries(request.headers)), new Uint8Array(await buffer(request))];
      const upstream = await fetch(url + request.url, { method: "POST", headers, body });
      let bytes: Uint8Array = await upstream.bytes();
      if (upstream.ok && request.url.endsWith(`/${name}`)) {
        const message = fromBinary<Method["output"]>(output, bytes);
        await change(message, count++);
        bytes = toBinary(output, message);
      }
      response.writeHead(upstream.status, passed(upstream.headers)).end(bytes);
    };
    // The command may have been killed.
    relay().catch(() => response.destroy());
  });
  return { url: await listen(server), paths, [Symbol.dispose]: () => void server.close() };
}

test("an address without a node is not tried again", options, async () => {
  await source.append("down", "a");
  const down = await scene.start();
  await down.end("SIGKILL");
  for (const [role, from, to] of [
    ["source", down.url, target.url()],
    ["target", source.url(), down.url],
  ] as const) {
    const { code, stderr } = await run(to, ["copy", "down", "--from", from]);
    assert.match(`${code} ${stderr}`, new RegExp(`^3 .*at the ${role}: .* refuses connections`, "s"));
    assert.doesNotMatch(stderr, /Trying again/);
  }
});

test("the permissions are checked even if the source doesn't know its policy at first", options, async () => {
  await source.append("partly/a", "a");
  using starting = await relayTo(source.url(), AccessService.method.getCaller, (caller, index) => {
    caller.permissionsIncomplete = index === 0;
    for (const permission of caller.permissions) permission.streams = ["partly/a"];
  });
  const { code, stderr } = await run(target.url(), ["copy", "partly/*", "--from", starting.url]);
  assert.match(`${code} ${stderr}`, /^1 .*you may not read all of partly\/\* at the source/s);
});

test("a follower copies the last records after a lagging replica has described the stream", options, async () => {
  await source.append("lagging/a", "a", "b");
  using lagging = await relayTo(source.url(), StreamService.method.getStream, ({ stream }, index) => {
    if (stream && index === 0) stream.highWatermark = 1n;
  });
  using follower = follow("lagging/*", { from: lagging.url });
  await follower.untilEnd("lagging/a", 2n);
});

test("a follower asks for no description of a stream until any change of it", options, async () => {
  for (const name of ["calm/a", "calm/b"]) await source.append(name, "a");
  const areBrief: boolean[] = [];
  using relay = await relayTo(source.url(), StreamService.method.listStreams, ({ streams }) =>
    areBrief.push(streams.every(({ settings }) => settings === undefined)),
  );
  using follower = follow("calm/*", { from: relay.url });
  await until(() => areBrief.length >= 3, follower.stderr);
  const descriptions = relay.paths.filter((path) => path.endsWith("/GetStream"));
  assert.deepEqual([areBrief.includes(false), descriptions.length], [false, 2]);

  await source.client().streams.setSnapshot({ name: "calm/a", offset: 1n, value: Uint8Array.of(1) });
  await source.client().streams.closeStream({ name: "calm/b" });
  const copyOf = async (name: string) => (await target.client().streams.getStream({ name })).stream;
  await until(async () => (await copyOf("calm/a"))?.snapshot?.offset === 1n, follower.stderr);
  await until(async () => (await copyOf("calm/b"))?.closed === true, follower.stderr);
});

test("a single pass asks no leader for an end that the list has confirmed", options, async () => {
  for (const name of ["once/confirmed", "once/lagging"]) await source.append(name, "a", "b");
  let isLagging = true;
  using relay = await relayTo(source.url(), StreamService.method.getStream, ({ stream }) => {
    if (stream?.name !== "once/lagging" || !isLagging) return;
    Object.assign(stream, { highWatermark: 1n, digest: new Uint8Array(32) });
    isLagging = false;
  });
  const { stdout } = await startCli(target.url(), ["copy", "once/*", "--from", relay.url]).ended;
  assert.match(stdout.toString(), /^copied 4 records /);
  // One read copies each stream, and one finds the end of the lagging stream.
  assert.equal(relay.paths.filter((path) => path.endsWith("/Read")).length, 3);
});

test("a follower tries a stopped stream again, though its source stays the same", options, async () => {
  const setMax = (maxStreams: bigint) => target.client().streams.setQuota({ quota: { prefix: "full/", maxStreams } });
  await setMax(1n);
  await target.append("full/own", "a");
  await source.append("full/a", "a");
  using follower = follow("full/*");
  await follower.untilPrints(/cannot copy "full\/a": .*quota/);
  await setMax(2n);
  await follower.untilEnd("full/a", 1n);
});

test("a follower reads a stopped stream with an idle lifetime again only after a change", options, async () => {
  const [name, records] = ["resting/a", [{ value: new Uint8Array(2_000) }]];
  await source.client().log.append({ stream: name, records, settings: { idleTtlS: 3_600n } });
  await target.client().streams.createStream({ name, settings: { batchMaxBytes: 1_024n } });
  using relay = await relayTo(source.url(), StreamService.method.listStreams, () => {});
  const countOf = (rpc: string) => relay.paths.filter((path) => path.endsWith(`/${rpc}`)).length;
  using follower = follow("resting/*", { from: relay.url });
  await follower.untilPrints(/cannot copy "resting\/a"/);
  await target.client().streams.updateStream({ name, settings: { batchMaxBytes: 4_096n } });
  // Like an election, a fence changes the digest, but nothing that is copied.
  await source.client().log.fence({ stream: name, token: Uint8Array.of(1) });
  const lists = countOf("ListStreams");
  await until(() => countOf("ListStreams") > lists + 2, follower.stderr);
  assert.equal(countOf("Read"), 1);
  await source.client().streams.closeStream({ name, fence: Uint8Array.of(1) });
  await follower.untilEnd(name, 1n);
});

test("a large stream that is trimmed while it waits for its turn is copied from its new start", options, async () => {
  const names = Array.from({ length: 17 }, (_, at) => `large/${at}`);
  for (const name of names) await source.append(name, "a", new Uint8Array(300_000));
  const [read, released] = [new Set<bigint>(), Promise.withResolvers<void>()];
  using slow = await relayTo(source.url(), LogService.method.read, ({ streamId }) => {
    read.add(streamId);
    return released.promise;
  });
  const { stderr, ended } = startCli(target.url(), ["copy", "large/*", "--from", slow.url]);
  await until(() => read.size === 16 && stderr().includes("0 of 17 streams"), stderr);
  const { streams } = await source.client().streams.listStreams({ prefix: "large/" });
  const waiting = streams.filter(({ id }) => !read.has(id));
  for (const { name } of waiting) await source.client().streams.trimStream({ name, logStart: 1n });
  released.resolve();
  assert.match((await ended).stdout.toString(), /^copied 33 records .*: 17 streams complete/);
});

test("a follower copies while it waits for a list of the target", options, async () => {
  await source.append("listed/a", "a");
  const listing = Promise.withResolvers<void>();
  using slow = await relayTo(target.url(), StreamService.method.listStreams, () => {
    listing.resolve();
    return new Promise(() => {});
  });
  using follower = follow("listed/*", { to: slow.url });
  await listing.promise;
  await source.append("listed/a", "b");
  await follower.untilEnd("listed/a", 2n);
});

test("a retention that has changed since the first copy is reported", options, async () => {
  const { streams } = source.client();
  await streams.createStream({ name: "kept", settings: { retentionAgeS: 3_600n } });
  await source.append("kept", "a");
  using follower = follow("kept");
  await follower.untilEnd("kept", 1n);
  await streams.updateStream({ name: "kept", settings: { retentionAgeS: 86_400n } });
  await follower.untilPrints(/the copy of "kept" has another retention_age_s/);
});

test("the progress counts the records that are left, and the streams in each state", options, async () => {
  for (const name of ["shown/done", "shown/taken"]) await source.append(name, "a");
  await source.append("shown/slow", "a", "b", "c");
  await target.append("shown/taken", "b");
  const shown = Promise.withResolvers<void>();
  using slow = await relayTo(source.url(), LogService.method.read, ({ batches, highWatermark }) =>
    batches.length > 0 && highWatermark === 3n ? shown.promise : undefined,
  );
  const { stderr, ended } = startCli(target.url(), ["copy", "shown/*", "--from", slow.url]);
  const line = /^tailrace: copied 1 record \(\d+ B\), up to 3 to go: 1 of 3 streams up to date, 1 stopped$/m;
  await until(() => line.test(stderr()), stderr).finally(shown.resolve);
  assert.match((await ended).stdout.toString(), /^copied 4 records .*: 2 streams complete/);
});

test("the progress names no rest before the source is listed whole", options, async () => {
  for (const name of ["paged/a", "paged/b"]) await source.append(name, "a");
  const { nextPageToken } = await source.client().streams.listStreams({ prefix: "paged/", pageSize: 1 });
  const shown = Promise.withResolvers<void>();
  using slow = await relayTo(source.url(), StreamService.method.listStreams, (page, index) =>
    index === 0 ? Object.assign(page, { streams: page.streams.slice(0, 1), nextPageToken }) : shown.promise,
  );
  const { stderr, ended } = startCli(target.url(), ["copy", "paged/*", "--from", slow.url]);
  const line = /^tailrace: copied 1 record \(\d+ B\): 1 of 1 stream up to date, and more are being listed$/m;
  await until(() => line.test(stderr()), stderr).finally(shown.resolve);
  assert.match((await ended).stdout.toString(), /^copied 2 records .*: 2 streams complete/);
});

test("a follower keeps no part of a response for a stream", options, async () => {
  const responses: unknown[] = [];
  class RecordingSide extends Side {
    override call: Side["call"] = async (request) => {
      const response = await super.call(request);
      responses.push(response);
      return response;
    };
    [Symbol.dispose] = () => this.close();
  }
  const overwrite = (value: unknown): void => {
    if (value instanceof Uint8Array) value.fill(0);
    else if (value instanceof Object) Object.values(value).forEach(overwrite);
  };
  using from = new RecordingSide("source", [source.url()], {});
  using to = new RecordingSide("target", [target.url()], {});
  const limits = { largeStreams: new Semaphore(1), copied: { records: 0, bytes: 0 }, differs: assert.fail };
  const context = { source: from, target: to, follows: true, releases: false, ...limits };
  await source.append("retained", "a");
  await new StreamCopy(context, "retained").catchUp();
  // After a restart, the fence comes from a response too.
  const copy = new StreamCopy(context, "retained");
  await source.append("retained", "b");
  await copy.catchUp();

  overwrite(responses.splice(0));
  await source.append("retained", "c");
  await copy.catchUp();

  // With an overwritten fence, the copy would have to examine the target again.
  assert.deepEqual(
    responses.map((response) => (response as Message).$typeName),
    ["GetStream", "Read", "Append"].map((name) => `tailrace.v1.${name}Response`),
  );
  assert.equal(copy.end, 3n);
});

test("the progress names no rest while the end of a stream is unknown", options, async () => {
  await source.append("unknown/a", "a");
  const shown = Promise.withResolvers<void>();
  using partial = await relayTo(source.url(), StreamService.method.listStreams, ({ streams: [lost] }) => {
    if (lost) Object.assign(lost, { state: StreamState.UNAVAILABLE, highWatermark: 0n });
  });
  using slow = await relayTo(target.url(), LogService.method.append, () => shown.promise);
  const { stderr, ended } = startCli(slow.url, ["copy", "unknown/*", "--from", partial.url]);
  const line = /^tailrace: copied 0 records \(0 B\): 0 of 1 stream up to date, 1 unavailable at the source$/m;
  await until(() => line.test(stderr()), stderr).finally(shown.resolve);
  assert.match((await ended).stdout.toString(), /^copied 1 record .*: 1 stream complete/);
});

longTest("a follower says when it copies a stopped stream whose copy was deleted", options, async () => {
  await target.append("taken/a", "own");
  // With an idle lifetime, only the list of the target leads to another try.
  await source.client().streams.createStream({ name: "taken/a", settings: { idleTtlS: 3_600n } });
  await source.append("taken/a", "a", "b");
  using relay = await relayTo(target.url(), StreamService.method.listStreams, () => {});
  using follower = follow("taken/*", { to: relay.url });
  await follower.untilPrints(/cannot copy "taken\/a"/);
  await until(() => relay.paths.filter((path) => path.endsWith("/ListStreams")).length > 1);
  await target.client().streams.deleteStream({ name: "taken/a" });
  await follower.untilEnd("taken/a", 2n);
  await follower.untilPrints(/copying "taken\/a" again/);
});

longTest("a follower doesn't count an unavailable stream as up to date", options, async () => {
  for (const name of ["some/lost", "some/served"]) await source.append(name, "a");
  using partial = await relayTo(source.url(), StreamService.method.listStreams, ({ streams: [lost] }) => {
    if (lost) lost.state = StreamState.UNAVAILABLE;
  });
  using follower = follow("some/*", { from: partial.url });
  await follower.untilPrints(/copied 1 record \(\d+ B\): 1 of 2 streams up to date, 1 unavailable at the source/);
});

longTest("a follower lists only one page ahead of the copy", options, async () => {
  const names = Array.from({ length: 70 }, (_, at) => `ahead/${at}`);
  for (const name of names) await source.append(name, "a");
  const { nextPageToken } = await source.client().streams.listStreams({ prefix: "ahead/", pageSize: 1 });
  const released = Promise.withResolvers<void>();
  let pages = 0;
  using endless = await relayTo(source.url(), StreamService.method.listStreams, (page) => {
    pages += 1;
    page.nextPageToken = nextPageToken;
  });
  using slow = await relayTo(target.url(), LogService.method.append, () => released.promise);
  using follower = follow("ahead/*", { from: endless.url, to: slow.url });
  await follower.untilPrints(/0 of 70 streams up to date, and more are being listed/);
  assert.equal(pages, 2);
  released.resolve();
  for (const name of names) await follower.untilEnd(name, 1n);
  await until(() => pages > 2);
});
