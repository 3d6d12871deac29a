import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, createConnectRouter } from "@connectrpc/connect";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { createEndStreamSerialization, errorFromJsonBytes } from "@connectrpc/connect/protocol-connect";
import { findTrailerError } from "@connectrpc/connect/protocol-grpc";
import { trailerParse } from "@connectrpc/connect/protocol-grpc-web";
import { compressions } from "../../../protocol/compression.ts";
import { requestKindOf } from "../../../protocol/protocols.ts";
import { LogService, TailRequestSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { GetStreamRequestSchema, StreamService } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { completeErrors } from "./complete-errors.ts";

/** Connect's handlers compress messages of 1024 bytes or more. */
const long = "x".repeat(2000);

const unary = {
  method: StreamService.method.getStream,
  message: toBinary(GetStreamRequestSchema, create(GetStreamRequestSchema)),
};
const stream = {
  method: LogService.method.tail,
  message: encodeEnvelope(0, toBinary(TailRequestSchema, create(TailRequestSchema))),
};

/** Calls a method that fails with `text`, and returns the response after `completeErrors()` has rewritten it. */
async function answer({ method, message }: typeof unary | typeof stream, contentType: string, text: string) {
  const router = createConnectRouter({ acceptCompression: [...compressions] });
  const fail = () => {
    throw new ConnectError(text, Code.NotFound, { "x-shard": "7" });
  };
  router.rpc(StreamService.method.getStream, fail);
  router.rpc(LogService.method.tail, fail);
  const handler = router.handlers.find(({ requestPath }) => requestPath.endsWith(`/${method.name}`));
  assert.ok(handler !== undefined);
  const accepted = ["accept-encoding", "connect-accept-encoding", "grpc-accept-encoding"];
  const response = await handler({
    httpVersion: "2.0",
    method: "POST",
    url: `http://localhost${handler.requestPath}`,
    header: new Headers([["content-type", contentType], ...accepted.map((name): [string, string] => [name, "gzip"])]),
    body: (async function* () {
      yield message;
    })(),
    signal: new AbortController().signal,
  });
  const seenCodes: Code[] = [];
  const complete = ({ code, rawMessage, metadata }: ConnectError) => {
    seenCodes.push(code);
    return new ConnectError(`completed ${rawMessage}`, Code.Aborted, metadata);
  };
  const completed = await completeErrors(response, requestKindOf({ method: "POST", contentType, url: "/" }), complete);
  const chunks: Uint8Array[] = [];
  for await (const chunk of completed.body) chunks.push(chunk);
  assert.deepEqual(seenCodes, [Code.NotFound]);
  return { ...completed, bytes: Buffer.concat(chunks) };
}

for (const [length, text] of [
  ["short", "x"],
  ["long", long],
] as const) {
  describe(`a ${length} error of a client that accepts gzip is completed, and has each header once`, () => {
    test("in a unary call of Connect", async () => {
      const { status, header, bytes } = await answer(unary, "application/proto", text);
      const error = errorFromJsonBytes(bytes, undefined, new ConnectError("no error"));
      assert.deepEqual(
        [status, header.get("content-encoding"), header.get("content-length"), header.get("x-shard"), error.code],
        [409, null, String(bytes.length), "7", Code.Aborted],
      );
      assert.equal(error.rawMessage, `completed ${text}`);
    });

    test("in a stream of Connect", async () => {
      const { bytes } = await answer(stream, "application/connect+proto", text);
      const { error, metadata } = createEndStreamSerialization(undefined).parse(bytes.subarray(5));
      assert.deepEqual([bytes[0], error?.rawMessage, error?.code], [2, `completed ${text}`, Code.Aborted]);
      assert.equal(metadata.get("x-shard"), "7");
    });

    test("in gRPC-Web", async () => {
      const { bytes } = await answer(stream, "application/grpc-web+proto", text);
      const trailers = trailerParse(bytes.subarray(5));
      const error = findTrailerError(trailers);
      assert.deepEqual([bytes[0], error?.rawMessage, error?.code], [128, `completed ${text}`, Code.Aborted]);
      assert.equal(trailers.get("x-shard"), "7");
    });

    test("in gRPC", async () => {
      const { trailer } = await answer(stream, "application/grpc+proto", text);
      assert.ok(trailer !== undefined);
      const error = findTrailerError(trailer);
      assert.deepEqual([error?.rawMessage, error?.code], [`completed ${text}`, Code.Aborted]);
      assert.equal(trailer.get("x-shard"), "7");
    });
  });
}
