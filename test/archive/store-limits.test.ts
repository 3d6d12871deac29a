/** A node's store against servers and volumes that are slow, stuck or wrong. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import type * as http from "node:http";
import * as path from "node:path";
import { describe, test } from "node:test";
import { setImmediate as nextIteration } from "node:timers/promises";
import { openStore } from "../../src/archive/open-store.ts";
import { awaitOwnIteration } from "../../src/archive/pacing.ts";
import type { StoreLimits } from "../../src/archive/store-limits.ts";
import { UnreadableError } from "../../src/archive/unreadable-error.ts";
import { systemClock } from "../../src/host/clock.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { eventually } from "../support/eventually.ts";
import { MemoryBucket, rejectWith } from "../support/memory-bucket.ts";
import { until } from "../support/until.ts";

const never = new Promise<never>(() => {});
const parent = temporaryFolder();

describe("a bucket", () => {
  async function open(limits: Partial<StoreLimits> = {}, host = "127.0.0.1") {
    const bucket = await MemoryBucket.start();
    const endpoint = `http://${host}:${bucket.port}`;
    const environment = { AWS_ENDPOINT_URL: endpoint, AWS_ACCESS_KEY_ID: "key", AWS_SECRET_ACCESS_KEY: "secret" };
    return { bucket, store: openStore(bucket.place, { usedBy: "node", environment, limits }) };
  }

  test("that is silent fails the request, with a hint that suits a log", async () => {
    const { bucket, store } = await open({ silenceMaxMs: 50, triesMax: 1 });
    bucket.before = () => never;
    await assert.rejects(store.get("a"), /has not answered for 0.05 s\. Check AWS_ENDPOINT_URL and the network\.$/);
  });

  test("that trickles a response fails the request at its deadline", async () => {
    const { bucket, store } = await open({ requestMaxMs: 200, triesMax: 1 });
    bucket.before = (_, response) => {
      const timer = setInterval(() => response.write("x"), 10).unref();
      response.on("close", () => clearInterval(timer));
      return never;
    };
    await assert.rejects(store.get("a"), /a request took more than 0.2 s/);
  });

  test("can't fill the memory, whether it declares a length or not", async () => {
    const { bucket, store } = await open({ responseMaxBytes: 1_024 });
    for (const headers of [{ "content-length": 2 ** 40 }, {}]) {
      bucket.before = (_, response) => new Promise(() => response.writeHead(200, headers).write(Buffer.alloc(1_025)));
      await assert.rejects(
        store.get("a"),
        (error) => error instanceof UnreadableError && /limit of 1/.test(error.message),
      );
    }
    assert.equal(bucket.requests.length, 2);
  });

  test("that truncates a listing without a new token fails the scan", async () => {
    const { bucket, store } = await open();
    for (const token of ["", "<NextContinuationToken>same</NextContinuationToken>"]) {
      bucket.before = (_, response) =>
        response.end(`<ListBucketResult><IsTruncated>true</IsTruncated>${token}</ListBucketResult>`);
      await assert.rejects(store.list("a/"), /no new continuation token/);
    }
  });

  test("that hides missing objects is reported with the permission that it lacks", async () => {
    const { bucket, store } = await open();
    bucket.before = (_, response) => rejectWith(response, 403, "AccessDenied");
    await assert.rejects(store.get("a"), /Without s3:ListBucket, a missing object/);
    await assert.rejects(store.sizeOf("a"), /Without s3:ListBucket, a missing object/);
  });

  test("is closed at once, with its connections", async () => {
    const { bucket, store } = await open({ silenceMaxMs: 600_000, triesMax: 100, retryingMaxMs: 600_000 });
    const held: http.ServerResponse[] = [];
    bucket.before = ({ line }, response) => {
      if (line === "GET busy") return rejectWith(response, 503, "SlowDown");
      held.push(response);
      return never;
    };
    const calls = [store.get("silent"), store.put("silent", Buffer.alloc(1)), store.get("busy")];
    await until(() => held.length === 2 && bucket.requests.length > 2);
    const sockets = held.map(({ socket }) => socket);
    store.close();
    await Promise.all([...calls, store.sizeOf("later")].map((call) => assert.rejects(call, /the store is closed/)));
    await until(() => sockets.every((socket) => socket?.destroyed));
  });

  test("gets one slice hashed in each iteration of the event loop, however many uploads run", async () => {
    const { store } = await open();
    const body = new Uint8Array(1 << 20);
    const slices = new Map<number, number>();
    let iteration = 0;
    body.subarray = (from = 0, end) => {
      slices.set(iteration, (slices.get(iteration) ?? 0) + 1);
      return new Uint8Array(body.buffer).subarray(from, end);
    };
    const written = Promise.all(["a", "b", "c", "d"].map((key) => store.put(key, body)));
    for (; iteration < 4; iteration++) await nextIteration();
    // Each slice has two digests.
    assert.equal(Math.max(...slices.values()), 2);
    await written;
  });

  test("is read a slice at a time, so other work runs in between", async () => {
    const { bucket, store } = await open();
    bucket.objects.set("a", { bytes: Buffer.alloc(8 << 20), time: new Date() });
    // Other transfers have the next 5,000 iterations.
    let othersAreDone = false;
    const others = async () => {
      await Promise.all(Array.from({ length: 5_000 }, () => awaitOwnIteration(systemClock)));
      othersAreDone = true;
    };
    bucket.before = () => void others();
    await store.get("a");
    assert.ok(othersAreDone);
  });

  test("is found by the project's own name lookup, which knows every name below localhost", async () => {
    const { store } = await open({}, "bucket.localhost");
    assert.equal(await store.get("a"), undefined);
  });
});

describe("a shared folder", () => {
  const newRoot = () => fs.mkdtempSync(path.join(parent, "root-"));

  test("that is missing is an outage for a node, and is created by a command", async () => {
    const root = path.join(newRoot(), "unmounted");
    const store = openStore(root, { usedBy: "node" });
    const calls = [store.put("a", Buffer.from("a")), store.put("a/b/c", Buffer.from("a"))];
    await Promise.all(
      [...calls, store.get("a"), store.sizeOf("a"), store.list("a/")].map((call) =>
        assert.rejects(call, /unmounted: there is no such folder\. Mount its volume/),
      ),
    );
    assert.equal(fs.existsSync(root), false);
    await openStore(root, { usedBy: "command" }).put("a/b/c", Buffer.from("a"));
    assert.equal(await store.sizeOf("a/b/c"), 1);
  });

  test("that is stuck holds one call, and never starts those that have timed out", async () => {
    const { store, release } = stuckStore({ requestMaxMs: 500, waitingCallsMax: 1 });
    await Promise.all([
      assert.rejects(store.get("pipe"), /has not answered for 0.5 s/),
      assert.rejects(store.put("late", Buffer.from("a")), /has not answered for 0.5 s/),
      assert.rejects(store.sizeOf("a"), /the limit of 1 waiting calls/),
    ]).finally(release);
    assert.equal(await eventually(() => store.sizeOf("late")), undefined);
  });

  test("that is stuck is closed at once", async () => {
    const { store, release } = stuckStore({ requestMaxMs: 600_000 });
    const calls = [store.get("pipe"), store.get("a")];
    store.close();
    await Promise.all([...calls, store.get("a")].map((call) => assert.rejects(call, /is closed/))).finally(release);
  });

  test("can't fill the memory", async () => {
    const store = openStore(newRoot(), { usedBy: "node", limits: { responseMaxBytes: 1 } });
    await store.put("a", Buffer.from("ab"));
    await assert.rejects(store.get("a"), UnreadableError);
  });

  test("keeps no draft of a failed write", async () => {
    const store = openStore(newRoot(), { usedBy: "node" });
    await store.put("a/b/c", Buffer.from("a"));
    await assert.rejects(store.put("a/b", Buffer.from("a")), /EISDIR/);
    assert.equal((await store.list("a/")).length, 1);
  });

  /** Reading a named pipe blocks a thread until a writer has come and gone. */
  function stuckStore(limits: Partial<StoreLimits>) {
    const root = newRoot();
    const pipe = path.join(root, "pipe");
    execFileSync("mkfifo", [pipe]);
    return { store: openStore(root, { usedBy: "node", limits }), release: () => fs.promises.writeFile(pipe, "") };
  }
});
