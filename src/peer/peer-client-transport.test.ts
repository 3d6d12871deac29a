import assert from "node:assert/strict";
import { once } from "node:events";
import * as http2 from "node:http2";
import { after, before, describe, test } from "node:test";
import { type CallOptions, Code, ConnectError, createClient, type HandlerContext } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { until } from "../../test/support/until.ts";
import { wasNotProcessed } from "../base/http2-errors.ts";
import { systemClock } from "../host/clock.ts";
import { Http2Client } from "../http/http2-client.ts";
import { LogService } from "../wire/gen/tailrace/v1/log_pb.ts";
import { PeerClient } from "./peer-client.ts";

/** The server is built on node:http2, which older versions of tailrace use. */
describe("a Connect client over a peer connection", () => {
  let connection: Http2Client;
  let call: HandlerContext | undefined;
  const server = http2.createServer(
    connectNodeAdapter({
      routes: (router) =>
        router.service(LogService, {
          append({ batch }) {
            if (batch.length === 0) throw new ConnectError("nothing to append", Code.InvalidArgument);
            return { nextOffset: BigInt(batch.length) };
          },
          // Never responds.
          async read(_, context) {
            call = context;
            await once(context.signal, "abort");
            return {};
          },
        }),
    }),
  );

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

  const clock = new ManualClock();
  const log = () => createClient(LogService, new PeerClient(connection, clock).transport);

  test("delivers the request, and returns the response or error", async () => {
    assert.equal((await log().append({ batch: new Uint8Array(3) })).nextOffset, 3n);
    await assert.rejects(log().append({}), { code: Code.InvalidArgument, rawMessage: "nothing to append" });
  });

  /** Starts a call that the server never answers, and waits until it has arrived. */
  async function pending(options: CallOptions = {}) {
    call = undefined;
    const ended = log()
      .read({}, options)
      .then(() => assert.fail("it was answered"), ConnectError.from);
    await until(() => call !== undefined);
    return { ended };
  }

  test("sends a request that is larger than the flow-control window", async () => {
    assert.equal((await log().append({ batch: new Uint8Array(20 << 20) })).nextOffset, BigInt(20 << 20));
  });

  test("a call that is aborted is cancelled at the server, too", async () => {
    const abort = new AbortController();
    const { ended } = await pending({ signal: abort.signal });
    abort.abort();
    assert.equal((await ended).code, Code.Canceled);
    await until(() => call?.signal.aborted === true);
  });

  test("a call that times out is cancelled at the server, too", async () => {
    const timeoutMs = 3_600_000;
    const { ended } = await pending({ timeoutMs });
    await clock.pass(timeoutMs);
    assert.equal((await ended).code, Code.DeadlineExceeded);
    await until(() => call?.signal.aborted === true);
  });

  test("a lost server is distinguished from one that was never reached", async () => {
    const { ended } = await pending();
    connection.close();
    assert.equal(wasNotProcessed(await ended), false);

    const nobody = new PeerClient(new Http2Client("http://127.0.0.1:1", { clock: systemClock }), systemClock).transport;
    await assert.rejects(createClient(LogService, nobody).append({}), (error: unknown) => wasNotProcessed(error));
  });
});
