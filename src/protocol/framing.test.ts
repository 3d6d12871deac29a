import assert from "node:assert/strict";
import { test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { findTrailerError } from "@connectrpc/connect/protocol-grpc";
import { setGrpcStatus } from "./framing.ts";

test("only the characters that gRPC requires are percent-encoded", () => {
  const message = 'Cannot read "a/b?c": 100 % of größe; see #1, or 日本\n';
  const trailers = setGrpcStatus(new Headers(), new ConnectError(message, Code.NotFound));
  assert.equal(
    trailers.get("grpc-message"),
    'Cannot read "a/b?c": 100 %25 of gr%C3%B6%C3%9Fe; see #1, or %E6%97%A5%E6%9C%AC%0A',
  );
  assert.equal(findTrailerError(trailers)?.rawMessage, message);
});
