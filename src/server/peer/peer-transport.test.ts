import assert from "node:assert/strict";
import { once } from "node:events";
import * as http2 from "node:http2";
import { after, before, describe, test } from "node:test";
import { Code, ConnectError, createClient, type HandlerContext } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { until } from "../../../test/support/until.ts";
import { wasNotProcessed } from "../../base/http2-errors.ts";
import { systemClock } from "../../host/clock.ts";
import { Http2Client } from "../../http/http2-client.ts";
import { LogService } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { peerTransport } from "./peer-transport.ts";

const messageBytes = 64 << 10;

/** The server belongs to node:http2, which nodes of older versions use. */
describe("a Connect client over a peer connection", () => {
  let connection: Http2Client;
  let call: HandlerContext | undefined;
  let sent = 0;
  const server = http2.createServer(
    connectNodeAdapter({
      routes: (router) =>
        router.service(LogService, {
          append({ batch }, { requestHeader, responseTrailer }) {
            if (batch.length === 0) throw new ConnectError("nothing to append", Code.InvalidArgument);
            responseTrailer.set("after", requestHeader.get("before") ?? "");
            return { nextOffset: BigInt(batch.length) };
          },
          async *appendStream(requests) {
            for await (const { batch } of requests) yield { appended: { nextOffset: BigInt(batch.length) } };
          },
          async *tail(_, context) {
            call = context;
            for (sent = 0; !context.signal.aborted; sent++) yield { frame: { case: "batch", value: { payload } } };
          },
        }),
    }),
  );
  const payload = new Uint8Array(messageBytes);

  before(async () => {
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    const address = server.address();
    assert.ok(typeof address === "object" && address);
    connection = new Http2Client(`http://127.0.0.1:${address.port}`, { clock: systemClock });
  });

  after(() => {
    connection.close();
    server.close();
  });

  const log = () => createClient(LogService, peerTransport(connection));

  test("delivers the request, and returns the response or error", async () => {
    let after: string | null = null;
    const headers = { before: "x" };
    const { nextOffset } = await log().append(
      { batch: new Uint8Array(3) },
      {
        headers,
        onTrailer: (trailer) => {
          after = trailer.get("after");
        },
      },
    );
    assert.deepEqual([nextOffset, after], [3n, "x"]);
    await assert.rejects(log().append({}), { code: Code.InvalidArgument, rawMessage: "nothing to append" });
  });

  test("receives responses while the request is still open", async () => {
    let received = 0;
    async function* requests() {
      for (let i = 1; i <= 20; i++) {
        yield { batch: new Uint8Array(i * 1000) };
        // The next one is sent only when this one is answered.
        await until(() => received === i);
      }
    }
    for await (const { appended } of log().appendStream(requests())) {
      received++;
      assert.equal(appended?.nextOffset, BigInt(received * 1000));
    }
    assert.equal(received, 20);
  });

  test("the server can't send more than one window ahead of the reader", async () => {
    const abort = new AbortController();
    const frames = log().tail({}, { signal: abort.signal })[Symbol.asyncIterator]();
    await frames.next();
    let last = -1;
    await until(() => {
      const hasStopped = sent === last;
      last = sent;
      return hasStopped;
    });
    // The server's own buffers hold some more.
    assert.ok(sent * messageBytes < 16 << 20, `${sent} messages`);
    for (let i = 0; i < 2 * last; i++) assert.equal((await frames.next()).done, false);
    abort.abort();
    await assert.rejects(
      async () => {
        for (;;) await frames.next();
      },
      { code: Code.Canceled },
    );
    await until(() => call?.signal.aborted === true);
  });

  test("a call that times out is cancelled at the server, too", async () => {
    await assert.rejects(
      async () => {
        for await (const _ of log().tail({}, { timeoutMs: 50 }));
      },
      { code: Code.DeadlineExceeded },
    );
    await until(() => call?.signal.aborted === true);
  });

  test("a lost server is distinguished from one that was never reached", async () => {
    const frames = log().tail({})[Symbol.asyncIterator]();
    await frames.next();
    connection.close();
    const broken = async () => {
      for (;;) await frames.next();
    };
    await assert.rejects(broken, (error: unknown) => error instanceof ConnectError && !wasNotProcessed(error));

    const nobody = peerTransport(new Http2Client("http://127.0.0.1:1", { clock: systemClock }));
    await assert.rejects(createClient(LogService, nobody).append({}), (error: unknown) => wasNotProcessed(error));
  });
});
