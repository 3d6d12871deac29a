/** Authentication failures that users of other systems have reported. Each test is named after its case. */
import assert from "node:assert/strict";
import * as http2 from "node:http2";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { JwtVerifier } from "../../../src/access/jwt.ts";
import { tokenReadIntervalMs } from "../../../src/access/key-set.ts";
import { systemClock } from "../../../src/host/clock.ts";
import { lookupToConnect } from "../../../src/host/name-lookup.ts";
import { Flag, FrameType } from "../../../src/http/http2/frames.ts";
import { encodeFields, type HeaderFields } from "../../../src/http/http2/hpack.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { frame } from "../../support/http2-frames.ts";
import { encodePart, KeyServer, signingKey } from "../../support/key-server.ts";
import { startNode } from "../../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, scaledPrograms } from "../../support/runtimes.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { Http2Socket } from "../../transport/support/http2.ts";
import { ask, audience, Credentials, issuer, startSecuredNode, storePolicy } from "../support/secured-node.ts";

const folder = temporaryFolder();
let known: Credentials;
before(async () => {
  known = await Credentials.create(path.join(folder, "certs"));
});

const policy = {
  roles: new Map(),
  rules: [{ subject: `jwt:${issuer}:a`, allow: ["append", "create", "read"] as const, streams: ["*"] }],
};

describe("C101: rotated signing keys", () => {
  test("are accepted at once, and invented key ids cause no storm of fetches", { timeout: 60_000 }, async () => {
    const server = await KeyServer.start();
    const [first, second] = [await signingKey("first"), await signingKey("second")];
    server.publish(first.jwk);
    const tokens = new JwtVerifier(
      { keySet: { url: server.url }, issuers: [issuer], audiences: [audience] },
      { clock: systemClock, lookup: lookupToConnect },
    );
    // With a rate limit, the node would soon stop checking tokens from this address.
    const limits = { clientRequestsMaxPerS: 0 };
    const node = await startSecuredNode(known, policy, { tokens, limits });
    const list = { method: "GET", path: "/v1/streams" };
    const statusOf = async (key: typeof first) => (await ask(node.url, list, await known.token("a", {}, key))).status;
    assert.equal(await statusOf(first), 200);

    server.publish(first.jwk, second.jwk);
    assert.equal(await statusOf(second), 200);
    assert.equal(server.requests, 2);

    const beginMs = performance.now();
    const { headers } = await known.token("a", {}, first);
    const [, ...rest] = headers["authorization"]?.split(".") ?? [];
    const invented = (number: number) => [encodePart({ alg: "ES256", kid: `invented-${number}` }), ...rest].join(".");
    const statuses = await statusesOf(node.url, 10_000, (number) => `Bearer ${invented(number)}`);
    assert.deepEqual(statuses, new Map([[401, 10_000]]));
    const intervals = Math.ceil((performance.now() - beginMs) / tokenReadIntervalMs);
    assert.ok(server.requests <= 2 + intervals, `${server.requests} fetches in ${intervals} intervals`);

    await server.stop();
    assert.deepEqual([await statusOf(first), await statusOf(second)], [200, 200]);
    await node.close();
  });

  /** Makes many requests on one connection; returns how many got each status. */
  async function statusesOf(
    url: string,
    count: number,
    authorization: (number: number) => string,
  ): Promise<Map<number, number>> {
    const session = http2.connect(url, known.none.tls);
    const statuses = new Map<number, number>();
    let next = 0;
    const ask = async () => {
      while (next < count) {
        const headers = { ":path": "/v1/streams", authorization: authorization(next++) };
        const status = await new Promise<number>((resolve, reject) => {
          const stream = session.request(headers);
          stream.on("response", (response) => resolve(Number(response[":status"])));
          stream.on("error", reject);
          stream.resume();
        });
        statuses.set(status, (statuses.get(status) ?? 0) + 1);
      }
    };
    await Promise.all(Array.from({ length: 50 }, ask));
    session.close();
    return statuses;
  }
});

describe("C105: a request with large headers is rejected, and others on its connection continue", () => {
  before(() => compileForNode());
  after(removeCompiled);

  for (const { runtime, program } of scaledPrograms) {
    test(`on ${runtime}`, {
      timeout: 60_000,
      ...unless(runtime !== "deno" || hasDeno, "npm did not install Deno"),
    }, async () => {
      const data = path.join(folder, runtime);
      await storePolicy(data, policy, ["s"]);
      const args = ["--jwt-keys", known.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience];
      const node = await startNode({ data, program, args });
      const { headers: credential } = await known.token("a");
      const authorized = Object.entries(credential);
      const client = new Http2Socket(node.url);
      const status = async (streamId: number) => {
        await until(() => client.ended.has(streamId) || client.isClosed);
        return client.answers.get(streamId)?.fields[":status"];
      };
      const records = "/v1/streams/s/records";
      client.send(...request(1, "GET", `${records}?from=latest&wait_ms=20000`, authorized));

      const many = Array.from({ length: 24 }, (_, number) => [`x-${number}`, "h".repeat(3 << 10)] as const);
      client.send(...request(3, "GET", records, [...authorized, ...many]));
      assert.equal(await status(3), "431");
      client.send(...request(5, "GET", records, [["authorization", `Bearer ${"t".repeat(60_000)}`]]));
      assert.equal(await status(5), "401");

      client.send(...request(7, "POST", records, [...authorized, ["content-type", "text/plain"]]));
      assert.equal(await status(7), "200");
      assert.equal(await status(1), "200");
      client.socket.destroy();
      assert.equal(await node.end("SIGTERM"), 0, node.output());
    });
  }

  /** A request without a body, whose headers may need several frames. */
  function request(streamId: number, method: string, path: string, more: HeaderFields): Uint8Array[] {
    const fields: HeaderFields = [
      [":method", method],
      [":scheme", "http"],
      [":path", path],
      [":authority", "localhost"],
      ...more,
    ];
    const block = encodeFields(fields);
    const frames: Uint8Array[] = [];
    const partBytes = 16_000;
    for (let at = 0; at < block.length; at += partBytes) {
      const isLast = at + partBytes >= block.length;
      const type = at === 0 ? FrameType.headers : FrameType.continuation;
      const flags = (at === 0 ? Flag.endStream : 0) | (isLast ? Flag.endHeaders : 0);
      frames.push(frame(type, flags, streamId, block.subarray(at, at + partBytes)));
    }
    return frames;
  }
});
