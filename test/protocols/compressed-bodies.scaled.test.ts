/** Compressed request bodies, on each runtime: the node stores the original bytes. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import * as zlib from "node:zlib";
import { create, toBinary } from "@bufbuild/protobuf";
import { AppendRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { variantsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { envelope, type RawAnswer, rawRequest } from "./support/raw-call.ts";

const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-packed-"));
after(() => {
  removeCompiled();
  fs.rmSync(folder, { recursive: true, force: true });
});

/** At a fast level, because the size doesn't matter. */
const brotli = (bytes: Uint8Array) =>
  zlib.brotliCompressSync(bytes, { params: { [zlib.constants.BROTLI_PARAM_QUALITY]: 1 } });

/** Large enough for several chunks, and not uniform. */
const text = Buffer.from(Array.from({ length: 30_000 }, (_, line) => `line ${line * 7919}\n`).join(""));
/** `printf hello | zstd`, since this runtime may have no zstd: the frame header, one raw block, no checksum. */
const zstdHello = Buffer.from("28b52ffd200529000068656c6c6f", "hex");
const hello = Buffer.from("hello");
/** 64 MiB, compressed to 64 kB. */
const bomb = zlib.gzipSync(Buffer.alloc(64 << 20));
const brotliBomb = brotli(Buffer.alloc(64 << 20));

const compressed: { readonly encoding: string; readonly body: Uint8Array; readonly value: Uint8Array }[] = [
  { encoding: "gzip", body: zlib.gzipSync(text), value: text },
  { encoding: "GZip", body: zlib.gzipSync(hello), value: hello },
  { encoding: "x-gzip", body: zlib.gzipSync(hello), value: hello },
  {
    encoding: "gzip",
    body: Buffer.concat([zlib.gzipSync(text), zlib.gzipSync(hello)]),
    value: Buffer.concat([text, hello]),
  },
  { encoding: "gzip", body: zlib.gzipSync(""), value: Buffer.alloc(0) },
  { encoding: "deflate", body: zlib.deflateSync(text), value: text },
  { encoding: "deflate", body: zlib.deflateSync(hello, { level: 0 }), value: hello },
  { encoding: "Deflate", body: zlib.deflateRawSync(text), value: text },
  { encoding: "deflate", body: zlib.deflateRawSync(hello, { level: 0 }), value: hello },
  { encoding: "br", body: brotli(text), value: text },
  { encoding: "identity", body: hello, value: hello },
  { encoding: "gzip, br", body: brotli(zlib.gzipSync(text)), value: text },
  { encoding: "identity,deflate , X-GZIP", body: zlib.gzipSync(zlib.deflateSync(hello)), value: hello },
];
const zstd = [
  { encoding: "zstd", body: zstdHello, value: hello },
  { encoding: "ZSTD", body: Buffer.concat([zstdHello, zstdHello]), value: Buffer.from("hellohello") },
];

const gzipped = zlib.gzipSync(text);
const changed = Buffer.from(gzipped);
changed[gzipped.length >> 1] = (changed[gzipped.length >> 1] ?? 0) ^ 0x55;
const broken: { readonly name: string; readonly encoding: string; readonly body: Uint8Array }[] = [
  { name: "an uncompressed body", encoding: "gzip", body: hello },
  { name: "nothing", encoding: "gzip", body: Buffer.alloc(0) },
  { name: "gzip that is truncated", encoding: "gzip", body: gzipped.subarray(0, -1) },
  { name: "gzip with a changed byte", encoding: "gzip", body: changed },
  { name: "gzip with trailing bytes", encoding: "gzip", body: Buffer.concat([gzipped, hello]) },
  { name: "deflate that is truncated", encoding: "deflate", body: zlib.deflateSync(text).subarray(0, -5) },
  { name: "raw deflate that is truncated", encoding: "deflate", body: zlib.deflateRawSync(text).subarray(0, -1) },
  {
    name: "two concatenated deflate bodies",
    encoding: "deflate",
    body: Buffer.concat([zlib.deflateSync(hello), zlib.deflateSync(hello)]),
  },
  { name: "br that is truncated", encoding: "br", body: brotli(text).subarray(0, -1) },
  { name: "half of a br body", encoding: "br", body: brotli(text).subarray(0, 1000) },
  { name: "one of two encodings", encoding: "gzip, gzip", body: gzipped },
  { name: "too many encodings", encoding: "gzip, gzip, gzip, gzip, gzip, gzip", body: gzipped },
];

interface ErrorBody {
  readonly code: string;
  readonly message: string;
  readonly detail: { readonly reason: string; readonly fate: string; readonly limit?: { readonly name: string } };
}

for (const { runtime, program } of variantsOf(runtimePrograms))
  describe(`a node on ${runtime}`, { ...unless(runtime !== "deno" || hasDeno, "npm did not install Deno") }, () => {
    let node: NodeProcess;
    before(async () => {
      if (runtime === "node") compileForNode();
      node = await startNode({ data: path.join(folder, runtime), program });
    });
    after(() => node.end("SIGKILL"));

    const post = (stream: string, encoding: string, body: Uint8Array, contentType = "text/plain") =>
      fetch(`${node.url}/v1/streams/${stream}/records`, {
        method: "POST",
        headers: { "content-type": contentType, "content-encoding": encoding },
        body: new Uint8Array(body),
      });
    const nextOffset = async (stream: string) => {
      const answer = await fetch(`${node.url}/v1/streams/${stream}/records?from=latest`, {
        headers: { accept: "text/plain" },
      });
      await answer.arrayBuffer();
      return answer.status === 404 ? "0" : answer.headers.get("tailrace-next-offset");
    };
    const lastValue = async (stream: string) => {
      const accept = "application/octet-stream";
      const answer = await fetch(`${node.url}/v1/streams/${stream}/records?from=-1`, { headers: { accept } });
      return Buffer.from(await answer.arrayBuffer());
    };

    test("REST: stores the decompressed body", async () => {
      for (const { encoding, body, value } of [...compressed, ...zstd]) {
        const answer = await post("rest", encoding, body);
        assert.equal(answer.status, 200, `${encoding}: ${await answer.text()}`);
        assert.ok((await lastValue("rest")).equals(value), encoding);
      }
    });

    test("REST: broken bodies are a 400 and store nothing", async () => {
      await post("broken", "identity", hello);
      const cut = { name: "zstd that is truncated", encoding: "zstd", body: zstdHello.subarray(0, -1) };
      for (const { name, encoding, body } of [...broken, cut]) {
        const answer = await post("broken", encoding, body);
        const { code, message, detail } = (await answer.json()) as ErrorBody;
        assert.deepEqual(
          [answer.status, code, detail.fate],
          [400, "invalid_argument", "FATE_NOTHING_WRITTEN"],
          `${name}: ${message}`,
        );
      }
      assert.equal(await nextOffset("broken"), "1");
    });

    test("REST: decompression stops at the limit", async () => {
      const twice = { encoding: "gzip, gzip", body: zlib.gzipSync(bomb) };
      for (const { encoding, body } of [
        { encoding: "gzip", body: bomb },
        { encoding: "br", body: brotliBomb },
        twice,
      ]) {
        const answer = await post("bombs", encoding, body);
        const { detail } = (await answer.json()) as ErrorBody;
        assert.deepEqual(
          [answer.status, detail.limit?.name, detail.fate],
          [413, "request_max_bytes", "FATE_NOTHING_WRITTEN"],
          encoding,
        );
      }
      assert.equal(await nextOffset("bombs"), "0");
    });

    test("REST: an unsupported encoding gets a 415 that lists the supported ones", async () => {
      for (const encoding of ["compress", "gzip, snappy"]) {
        const answer = await post("unknown", encoding, hello);
        const { detail } = (await answer.json()) as ErrorBody;
        const accepted = "gzip, deflate, br, zstd";
        assert.deepEqual(
          [answer.status, answer.headers.get("accept-encoding"), detail.fate],
          [415, accepted, "FATE_NOTHING_WRITTEN"],
          encoding,
        );
      }
      assert.equal(await nextOffset("unknown"), "0");
    });

    test("REST: settings may be compressed too", async () => {
      await post("settings", "identity", hello);
      const patch = (body: Uint8Array) =>
        fetch(`${node.url}/v1/streams/settings/settings`, {
          method: "PATCH",
          headers: { "content-encoding": "gzip" },
          body: new Uint8Array(body),
        });
      const answer = await patch(zlib.gzipSync('{"retentionAgeS": "60"}'));
      const { settings } = (await answer.json()) as { settings: { retentionAgeS: string } };
      assert.deepEqual([answer.status, settings.retentionAgeS], [200, "60"]);
      assert.equal((await patch(hello)).status, 400);
    });

    const append = "/tailrace.v1.LogService/Append";
    const request = (stream: string, value: Uint8Array) =>
      toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream, records: [{ value }] }));
    const textOf = (answer: RawAnswer) => JSON.stringify(answer.trailers) + answer.body.toString("latin1");

    test("Connect: a unary body may have any HTTP content encoding", async () => {
      const json = Buffer.from(JSON.stringify({ stream: "connect", records: [{ value: hello.toString("base64") }] }));
      const asked: [string, string, Uint8Array][] = [
        ["application/proto", "GZIP", zlib.gzipSync(request("connect", text))],
        ["application/proto", "deflate", zlib.deflateRawSync(request("connect", text))],
        ["application/proto", "gzip, br", brotli(zlib.gzipSync(request("connect", text)))],
        ["application/json", "x-gzip", zlib.gzipSync(json)],
      ];
      for (const [type, encoding, body] of asked) {
        const headers = { "content-type": type, "content-encoding": encoding, "content-length": String(body.length) };
        const answer = await rawRequest(node.url, { path: append, headers, body });
        assert.equal(answer.status, 200, `${encoding}: ${textOf(answer)}`);
        assert.ok((await lastValue("connect")).equals(type === "application/json" ? hello : text), encoding);
      }
      const headers = { "content-type": "application/proto", "content-encoding": "snappy" };
      const unknown = await rawRequest(node.url, { path: append, headers, body: hello });
      assert.match(textOf(unknown), /"unimplemented"/);
      assert.match(String(unknown.headers["accept-encoding"]), /^gzip, deflate, br/);
    });

    test("gRPC and gRPC-Web: messages are compressed as grpc-encoding says", async () => {
      for (const type of ["application/grpc", "application/grpc-web+proto"]) {
        const send = (encoding: string, message: Uint8Array) => {
          const headers = { "content-type": type, te: "trailers", "grpc-encoding": encoding };
          return rawRequest(node.url, { path: append, headers, body: envelope(message, 1) });
        };
        const message = request("grpc", text);
        const asked: [string, Uint8Array][] = [
          ["gzip", zlib.gzipSync(message)],
          ["Gzip", zlib.gzipSync(message)],
          ["deflate", zlib.deflateSync(message)],
          ["br", brotli(message)],
        ];
        for (const [encoding, body] of asked) {
          const before = Number(await nextOffset("grpc"));
          assert.match(textOf(await send(encoding, body)), /grpc-status"?:\s?"?0/, `${type} ${encoding}`);
          assert.equal(await nextOffset("grpc"), String(before + 1));
          assert.ok((await lastValue("grpc")).equals(text), encoding);
        }
        const before = await nextOffset("grpc");
        const cut = await send("gzip", zlib.gzipSync(message).subarray(0, -9));
        assert.match(textOf(cut), /grpc-status"?:\s?"?3/);
        const large = await send("gzip", bomb);
        assert.match(textOf(large), /grpc-status"?:\s?"?8/);
        const unknown = await send("snappy", message);
        assert.match(textOf(unknown), /grpc-status"?:\s?"?12/);
        assert.match(textOf(unknown) + JSON.stringify(unknown.headers), /grpc-accept-encoding"?:\s?"?gzip,deflate,br/);
        assert.equal(await nextOffset("grpc"), before);
      }
    });
  });
