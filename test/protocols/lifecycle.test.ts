/** The API port during startup and shutdown. */
import assert from "node:assert/strict";
import { once } from "node:events";
import net from "node:net";
import { describe, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { createClient } from "../../src/client/index.ts";
import { Flag, FrameType } from "../../src/http/http2/frames.ts";
import { ListenError } from "../../src/http/listen.ts";
import { ErrorDetailSchema, Fate, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { AppendRequestSchema, TailRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { responseOn } from "../cluster/support/plain-clients.ts";
import { frame, headers, settings } from "../support/http2-frames.ts";
import { Http2Session } from "../support/http2-session.ts";
import { payloadOf } from "../support/streams.ts";
import { until } from "../support/until.ts";
import { Http2Socket } from "../transport/support/http2.ts";
import { allCallers, callerKinds } from "./support/callers.ts";
import { envelope } from "./support/raw-call.ts";
import { type Gate, gated, passed } from "./support/slow-streams.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

const records = [{ value: Uint8Array.of(1) }];

/** For `assert.rejects`: checks that the node is stopping, and that the append was not written. */
function saysNothingWritten(cause: unknown): boolean {
  const error = ConnectError.from(cause);
  const [detail] = error.findDetails(ErrorDetailSchema);
  const actual = [error.code, detail?.reason, detail?.fate];
  assert.deepEqual(actual, [Code.Unavailable, Reason.NOT_READY, Fate.NOTHING_WRITTEN]);
  return true;
}

/** A node whose appends wait until `release` is called. */
async function startHoldingNode(): Promise<{ node: TestNode; release: () => void }> {
  let release = () => {};
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  const node = await startTestNode({
    settings: { drainGraceMs: 20_000 },
    wrap: (streams) => {
      const { streams: behind, gate } = gated(streams);
      gate.beforeAppend = () => released;
      return behind;
    },
  });
  return { node, release };
}

async function openCalls({ registry }: TestNode): Promise<number> {
  return Number(/^tailrace_open_calls (\d+)$/m.exec(await registry.metrics())?.[1]);
}

describe("a recovering node", () => {
  test("reports its progress, and rejects calls as not ready", { timeout: 20_000 }, async () => {
    const node = await startTestNode();
    const { state } = node;
    node.state = { kind: "recovering", progress: "3 of 17 logs" };
    const ready = await fetch(`${node.url}/readyz`);
    assert.equal(ready.status, 503);
    assert.deepEqual(await ready.json(), { ready: false, reason: "the node is starting", progress: "3 of 17 logs" });
    assert.equal((await fetch(`${node.url}/healthz`)).status, 200);
    const rest = await fetch(`${node.url}/v1/streams/a/records`);
    assert.deepEqual([rest.status, rest.headers.get("retry-after")], [503, "1"]);
    const callers = allCallers(node.url);
    for (const [number, { name, canStreamRequests }] of callerKinds().entries()) {
      const rpcs = [
        "LogService/Append",
        "LogService/Read",
        "LogService/Tail",
        "StreamService/ListStreams",
        ...(canStreamRequests ? ["LogService/AppendStream"] : []),
      ];
      for (const rpc of rpcs) {
        const request = rpc.endsWith("Tail")
          ? { streams: [{ stream: "a" }] }
          : rpc.endsWith("ListStreams")
            ? {}
            : { stream: "a", ...(rpc.includes("Append") ? { records: [{}] } : {}) };
        const { error } = (await callers[number]?.call(rpc, request)) ?? {};
        const reported = [error?.code, error?.detail?.reason, error?.detail?.retryAfterMs];
        assert.deepEqual(reported, ["unavailable", Reason.NOT_READY, 1000], `${name}, ${rpc}: ${error?.message}`);
      }
    }
    node.state = state;
    const { answers } = (await callers[0]?.call("LogService/Append", { stream: "a", records: [{}] })) ?? {};
    assert.equal(answers?.length, 1);
    for (const caller of callers) caller.close();
    await node.close();
  });
});

describe("a stopping node", () => {
  test("ends tails with a frame, lets accepted appends finish, refuses connections, closes", {
    timeout: 60_000,
  }, async () => {
    let gate: Gate | undefined;
    const node = await startTestNode({
      settings: { drainGraceMs: 20_000 },
      wrap: (streams) => {
        const made = gated(streams);
        gate = made.gate;
        return made.streams;
      },
    });
    const sessionManager = new Http2Session(node.url);
    const client = createClient(createGrpcTransport({ baseUrl: node.url, sessionManager }));
    const web = createClient(createConnectTransport({ baseUrl: node.url, httpVersion: "1.1" }));
    await client.log.append({ stream: "a", records });
    const follow = async (by: typeof client) => {
      const ends: unknown[] = [];
      for await (const { stream, frame } of by.log.tail({ streams: [{ stream: "a" }] })) {
        if (frame.case === "end") ends.push([stream, frame.value.reason, frame.value.all, frame.value.nextOffset]);
      }
      return ends;
    };
    const tails = [follow(client), follow(web)];
    const poll = client.log.read({ stream: "a", start: { at: { case: "latest", value: true } }, waitMs: 20_000 });
    assert.ok(gate);
    let release = () => {};
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    gate.beforeAppend = () => released;
    const held = client.log.append({ stream: "a", records });
    async function* two() {
      yield { stream: "a", records };
      yield { records };
    }
    const streamed = (async () => {
      const offsets: unknown[] = [];
      for await (const { appended } of client.log.appendStream(two())) offsets.push(appended?.startOffset);
      return offsets;
    })();
    await until(async () => (await openCalls(node)) === 5);
    const begin = performance.now();
    const closed = node.close();
    for (const ends of await Promise.all(tails)) {
      assert.deepEqual(ends, [
        [0, 1, false, 1n],
        [0, 1, true, undefined],
      ]);
    }
    await assert.rejects(once(net.connect(node.port, "127.0.0.1"), "connect"), { code: "ECONNREFUSED" });
    assert.equal((await poll).batches.length, 0);
    release();
    const offsets = [(await held).startOffset, ...(await streamed)];
    assert.deepEqual(offsets.sort(), [1n, 2n, 3n]);
    await closed;
    assert.ok(performance.now() - begin < 10_000, "it did not wait for the grace period to end");
    await assert.rejects(fetch(`${node.url}/healthz`));
    sessionManager.close();
  });

  test("does not wait for idle writers, and notifies them", { timeout: 60_000 }, async () => {
    const node = await startTestNode();
    const sessionManager = new Http2Session(node.url);
    const client = createClient(createGrpcTransport({ baseUrl: node.url, sessionManager }));
    async function* oneAndNoMore() {
      yield { stream: "a", records };
      await new Promise(() => {});
    }
    const answers = client.log.appendStream(oneAndNoMore())[Symbol.asyncIterator]();
    assert.equal((await answers.next()).value?.appended?.startOffset, 0n);
    const next = assert.rejects(answers.next(), saysNothingWritten);
    const begin = performance.now();
    await node.close();
    // Its connection may take 2.5 s to close. Waiting for the writer would take 20 s.
    assert.ok(performance.now() - begin < 10_000, "it waited for the writer");
    await next;
    sessionManager.close();
  });

  test("serves requests that have begun to arrive", { timeout: 60_000 }, async () => {
    const node = await startTestNode();
    const head = "POST /v1/streams/a/records HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-ndjson\r\n";
    const uploads = [
      [head, "content-length: 2\r\n\r\n1\n"],
      [`${head}content-length: 2\r\n\r\n1`, "\n"],
      [`${head}transfer-encoding: chunked\r\n\r\n2\r\n1\n\r\n`, "0\r\n\r\n"],
    ].map(([first = "", rest = ""]) => {
      const socket = net.connect(node.port, "127.0.0.1");
      socket.write(first);
      return { socket, rest };
    });
    await until(async () => (await openCalls(node)) === 2);
    const closed = node.close();
    await until(() => !node.api.acceptsCalls());
    for (const { socket, rest } of uploads) socket.write(rest);
    for (const response of await Promise.all(uploads.map(({ socket }) => responseOn(socket)))) {
      assert.match(response.head, /200 OK.*connection: close/is);
    }
    await closed;
  });

  test("sends HTTP/2 clients elsewhere, even while calls are open", { timeout: 60_000 }, async () => {
    const { node, release } = await startHoldingNode();
    const client = createClient(createConnectTransport({ baseUrl: node.url, httpVersion: "1.1" }));
    const held = client.log.append({ stream: "a", records });
    await until(async () => (await openCalls(node)) === 1);
    const idle = new Http2Socket(node.url);
    // Without an answer to its ping, the node must assume that requests are still on their way.
    idle.answersPings = false;
    await idle.read();
    let hasGivenUp = false;
    const giveUp = () => {
      hasGivenUp = true;
    };
    const closed = node.api.close({ drainMaxMs: 20_000, giveUp });
    await until(() => idle.goAway !== undefined);
    const get: [string, string][] = [
      [":method", "GET"],
      [":scheme", "http"],
      [":path", "/v1/streams"],
    ];
    idle.send(headers(1, get, Flag.endStream));
    await until(() => idle.ended.has(1));
    assert.deepEqual([idle.answers.get(1)?.fields[":status"], hasGivenUp], ["200", false]);
    idle.socket.destroy();
    release();
    await Promise.all([held, closed]);
  });

  test("does not wait for tails that nobody reads", { timeout: 60_000 }, async () => {
    const node = await startTestNode();
    await (await node.streams.getForAppend("a")).append(payloadOf("one"));
    const client = new Http2Socket(node.url);
    const request = toBinary(TailRequestSchema, create(TailRequestSchema, { streams: [{ stream: "a" }] }));
    const post: [string, string][] = [
      [":method", "POST"],
      [":scheme", "http"],
      [":path", "/tailrace.v1.LogService/Tail"],
      ["content-type", "application/grpc"],
    ];
    // A window of 0: the client accepts no byte of the response.
    client.send(settings([4, 0]), headers(1, post), frame(FrameType.data, Flag.endStream, 1, envelope(request)));
    await until(() => client.answers.has(1));
    let hasGivenUp = false;
    const giveUp = () => {
      hasGivenUp = true;
    };
    await node.api.close({ drainMaxMs: 20_000, giveUp });
    assert.deepEqual([client.answers.get(1)?.isReset, hasGivenUp], [true, false]);
  });

  test("aborts calls that outlast the grace period", { timeout: 60_000 }, async () => {
    const node = await startTestNode({
      settings: { drainGraceMs: 300 },
      wrap: (streams) => {
        const made = gated(streams);
        made.gate.beforeAppend = () => passed(60_000);
        return made.streams;
      },
    });
    const client = createClient(createConnectTransport({ baseUrl: node.url, httpVersion: "1.1" }));
    const held = client.log.append({ stream: "a", records });
    const rejected = assert.rejects(held);
    const silent = net.connect(node.port, "127.0.0.1").on("error", () => {});
    await until(async () => (await openCalls(node)) === 1);
    const begin = performance.now();
    await node.close();
    // Its connection is closed 2.5 s after the grace period.
    assert.ok(performance.now() - begin < 10_000);
    await rejected;
    silent.destroy();
  });

  test("a session finishes its open calls after GOAWAY", { timeout: 60_000 }, async () => {
    const { node, release } = await startHoldingNode();
    const session = new Http2Socket(node.url);
    const request = toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream: "a", records }));
    const fields = [
      [":method", "POST"],
      [":scheme", "http"],
      [":path", "/tailrace.v1.LogService/Append"],
      [":authority", "here"],
      ["content-type", "application/grpc"],
    ] as const;
    session.send(headers(1, fields), frame(FrameType.data, Flag.endStream, 1, envelope(request)));
    await until(async () => (await openCalls(node)) === 1);
    const closed = node.close();
    await until(() => session.goAway !== undefined);
    assert.deepEqual([session.ended.has(1), session.isClosed], [false, false]);
    release();
    await until(() => session.ended.has(1));
    assert.equal(session.answers.get(1)?.fields["grpc-status"], "0");
    await closed;
  });
});

describe("listening", () => {
  test("a port in use gets a clear error", async () => {
    const node = await startTestNode();
    await assert.rejects(startTestNode({ port: node.port }), (error) => {
      assert.ok(error instanceof ListenError);
      assert.equal(error.message, `Cannot listen on 127.0.0.1:${node.port}: the port is in use`);
      assert.match(error.todo, /another port/);
      return true;
    });
    await node.close();
  });

  test("silent connections are closed after a timeout", { timeout: 20_000 }, async () => {
    const node = await startTestNode({ settings: { idleTimeoutMs: 300 } });
    const ended = (first: string) =>
      new Promise<void>((resolve) => {
        const socket = net.connect(node.port, "127.0.0.1", () => socket.write(first));
        socket.on("error", () => {});
        socket.on("close", () => resolve());
        socket.resume();
      });
    await Promise.all([
      ended(""),
      ended("G"),
      ended("GET / HTTP/1.1\r\nhost: x\r\nx:"),
      ended("GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n"),
    ]);
    await node.close();
  });

  test("an unresponsive HTTP/2 client is disconnected, and others stay", { timeout: 20_000 }, async () => {
    const node = await startTestNode({ settings: { pingIntervalMs: 2_000 } });
    const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    const dropped = new Promise<void>((resolve) => {
      const socket = net.connect(node.port, "127.0.0.1", () => socket.write(Buffer.from(preface, "latin1")));
      socket.on("error", () => {});
      socket.on("close", () => resolve());
      socket.resume();
    });
    const sessionManager = new Http2Session(node.url);
    const client = createClient(createConnectTransport({ baseUrl: node.url, httpVersion: "2", sessionManager }));
    await client.log.append({ stream: "a", records });
    const healthyTail = (async () => {
      for await (const _ of client.log.tail({ streams: [{ stream: "a" }] }, { timeoutMs: 7_000 }));
    })();
    await Promise.all([dropped, assert.rejects(healthyTail, { code: Code.DeadlineExceeded })]);
    sessionManager.close();
    await node.close();
  });
});
