import assert from "node:assert/strict";
import { once } from "node:events";
import * as http2 from "node:http2";
import { after, before, describe, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { errorToJsonBytes } from "@connectrpc/connect/protocol-connect";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { systemClock } from "../host/clock.ts";
import { Http2Client } from "../http/http2-client.ts";
import { appendPath } from "../routing/append-messages.ts";
import { LeaderRoute } from "../routing/leader-route.ts";
import { routeContext, ScriptedGroup } from "../routing/testdata/scripted-route.ts";
import { ErrorDetailSchema, Fate } from "../wire/gen/tailrace/v1/error_pb.ts";
import { Forward } from "./forward.ts";

describe("a forwarded request", () => {
  const server = http2.createServer();
  let forward: Forward;
  /** How the other node handles the next requests. */
  const serve: ((stream: http2.ServerHttp2Stream) => void)[] = [];
  let headers: http2.IncomingHttpHeaders = {};

  before(async () => {
    server.on("stream", (stream: http2.ServerHttp2Stream, received) => {
      headers = received;
      stream.on("error", () => {});
      stream.on("end", () => serve.shift()?.(stream));
      stream.resume();
    });
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    const address = server.address();
    assert.ok(typeof address === "object" && address);
    forward = new Forward({
      clusterId: "test",
      node: "here",
      clock: new ManualClock(),
      answerMaxMs: 10_000,
      addressOf: () => `http://127.0.0.1:${address.port}`,
      apiUrlOf: () => "",
      connect: (url) => new Http2Client(url, { clock: systemClock }),
    });
  });

  after(() => {
    forward.close();
    server.close();
  });

  /** Forwards an append with a producer, which can be retried. */
  const append = () => {
    const group = new ScriptedGroup();
    group.follow("a");
    return new LeaderRoute({ ...routeContext({}), peers: forward }, group, { address: "" }).lead({
      label: { what: 'Cannot append to stream "s"', stream: "s" },
      here: assert.fail,
      there: (node, callOptions) => forward.call(node, appendPath, new Uint8Array(1), callOptions),
      repeats: true,
    });
  };

  test("carries the client's address, trace and remaining time, in an AppendStream too", async () => {
    const trace = { traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", tracestate: "a=1" };
    const requester = { address: "192.0.2.1", identity: "somebody", trace, remainingMs: 1234.5 };
    const common = { "tailrace-forwarded": "here", "tailrace-forwarded-for": "192.0.2.1", ...trace };
    const expected = { ...common, "tailrace-forwarded-caller": "somebody" };

    serve.push((stream) => stream.close());
    const signal = new AbortController().signal;
    await assert.rejects(forward.call("a", appendPath, new Uint8Array(1), { requester, timeoutMs: 1000, signal }));
    assert.deepEqual({ ...headers, ...expected, "connect-timeout-ms": "1000" }, { ...headers });

    const appendStream = forward.openAppendStream("a", { name: "s", id: 1 }, requester);
    serve.push((stream) => stream.close());
    const appended = assert.rejects(appendStream.append(new Uint8Array(1), {}));
    appendStream.end();
    await appended;
    assert.deepEqual({ ...headers, ...expected, "connect-timeout-ms": "1235" }, { ...headers });
  });

  test("has an unknown outcome after a lost response, even if a later attempt wrote nothing", async () => {
    const detail = { desc: ErrorDetailSchema, value: { fate: Fate.NOTHING_WRITTEN } };
    const error = new ConnectError("Internal error in call 1", Code.Internal, undefined, [detail]);
    const reject = (stream: http2.ServerHttp2Stream) => {
      const body = errorToJsonBytes(error, undefined);
      stream.respond({ ":status": 500, "content-type": "application/json", "content-length": body.length });
      stream.end(body);
    };
    serve.push((stream) => stream.session?.destroy(), reject);
    await assertRejectsWith(append(), { reason: "fate_unknown", facts: { fate: "unknown" } });
    serve.push(reject);
    await assert.rejects(append(), /Internal error in call 1/);
  });
});
