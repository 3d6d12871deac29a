import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { systemClock } from "../host/clock.ts";
import type { Exchange } from "../http/exchange.ts";
import { Http2Client } from "../http/http2-client.ts";
import { Port } from "../http/port.ts";
import { SessionRequestSchema, SessionResponseSchema } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { PeerClient } from "./peer-client.ts";
import { type SessionHandler, serveSession, sessionPath } from "./session-stream.ts";

describe("a session between two nodes", () => {
  let handler: SessionHandler;
  let answer: (exchange: Exchange) => void;
  const serveIt = (exchange: Exchange) => serveSession(exchange, handler);
  const port = new Port({
    clock: systemClock,
    answerStallMaxMs: 600_000,
    onRejected: () => {},
    listener: (exchange) => answer(exchange),
    settings: {
      connectionsMax: 10,
      callsPerConnectionMax: 100,
      headersMaxBytes: 10_000,
      windowBytes: 65_535,
      idleTimeoutMs: 10_000,
      pingIntervalMs: 10_000,
    },
  });
  let client: Http2Client;
  before(async () => {
    client = new Http2Client((await port.listen("127.0.0.1", 0)).url, { clock: systemClock });
  });
  after(async () => {
    client.close();
    await port.close();
  });

  /** The messages that the caller received, and how the session ended. */
  async function session(said: readonly bigint[], cancelAfter = Number.POSITIVE_INFINITY) {
    const heard: bigint[] = [];
    const error = await new Promise((resolve) => {
      const call = new PeerClient(client, systemClock).stream(sessionPath, {
        onMessage(response) {
          for (const { group } of fromBinary(SessionResponseSchema, response).messages) heard.push(group);
          if (heard.length >= cancelAfter) call.cancel();
        },
        onEnd: resolve,
      });
      const requests = said.map((group) => create(SessionRequestSchema, { messages: [{ group }] }));
      for (const request of requests) call.write(toBinary(SessionRequestSchema, request));
    });
    return { heard, error };
  }

  const echo: SessionHandler = (first, writer) => {
    const onMessage = (request: Uint8Array) => {
      const groups = fromBinary(SessionRequestSchema, request).messages.map(({ group }) => ({ group }));
      if (groups.some(({ group }) => group === 0n)) throw new ConnectError("no such group", Code.FailedPrecondition);
      void writer.write(toBinary(SessionResponseSchema, create(SessionResponseSchema, { messages: groups })));
    };
    onMessage(first);
    return { onMessage, onEnd() {} };
  };

  test("delivers all messages in order, even beyond one window", async () => {
    answer = serveIt;
    handler = echo;
    const said = Array.from({ length: 20_000 }, (_, i) => BigInt(i + 1));
    const { heard, error } = await session([...said, 0n]);
    assert.deepEqual(heard, said);
    assert.ok(error instanceof ConnectError);
    assert.deepEqual([error.code, error.rawMessage], [Code.FailedPrecondition, "no such group"]);
  });

  test("ends when the caller cancels it", async () => {
    answer = serveIt;
    handler = echo;
    const { heard, error } = await session([1n, 2n, 3n, 4n], 1);
    assert.equal(heard[0], 1n);
    assert.equal(error instanceof ConnectError && error.code, Code.Canceled);
  });

  test("reports an invalid response", async () => {
    answer = (exchange) => void exchange.respond(new Response("no", { status: 503 }));
    assert.match(String((await session([1n])).error), /HTTP status 503/);
    answer = (exchange) => exchange.destroy();
    assert.ok((await session([1n])).error instanceof Error);
    answer = (exchange) => {
      exchange.startStream(200, {});
      exchange.end(Uint8Array.of(0, 0, 0, 0, 9, 1));
    };
    assert.match(String((await session([1n])).error), /ended the call/);
  });
});
