/** The text form of gRPC-Web. test/browser/protocols.long.test.ts tests it with Google's client. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { decodedText } from "../../src/protocol/grpc-web-text.ts";
import {
  ServerReflectionRequestSchema,
  ServerReflectionResponseSchema,
} from "../../src/wire/gen/grpc/reflection/v1/reflection_pb.ts";
import { envelope, rawRequest } from "./support/raw-call.ts";
import { listServices } from "./support/standard-services.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());

/** The status of a call, and its frames. */
async function call(path: string, text: string) {
  const headers = { "content-type": "application/grpc-web-text" };
  const answer = await rawRequest(node.url, { path, headers, body: Buffer.from(text) });
  const groups = answer.body.toString().match(/.{4}/g) ?? [];
  const frames: Buffer[] = [];
  for (let rest = Buffer.concat(groups.map((group) => Buffer.from(group, "base64"))); rest.length > 0;) {
    const end = 5 + rest.readUInt32BE(1);
    frames.push(rest.subarray(5, end));
    rest = rest.subarray(end);
  }
  return { type: answer.headers["content-type"], messages: frames.slice(0, -1), trailers: String(frames.at(-1)) };
}

test("reflection responds to requests that were encoded one by one", async () => {
  const request = create(ServerReflectionRequestSchema, { messageRequest: listServices });
  const text = Buffer.from(envelope(toBinary(ServerReflectionRequestSchema, request))).toString("base64");
  assert.match(text, /=$/);
  const { type, messages, trailers } = await call(
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    text + text,
  );
  const kinds = messages.map((bytes) => fromBinary(ServerReflectionResponseSchema, bytes).messageResponse.case);
  assert.deepEqual(
    [type, kinds],
    ["application/grpc-web-text+proto", ["listServicesResponse", "listServicesResponse"]],
  );
  assert.match(trailers, /^grpc-status: 0/);
});

for (const text of ["AAAAAAA", "AAA$AAA=", "AA=AAAA=", "A===", "AAAA AAA"])
  test(`${text} is rejected as invalid Base64`, async () => {
    const { trailers } = await call("/tailrace.v1.LogService/Read", text);
    assert.match(trailers, /grpc-message: .*not Base64.*grpc-status: 3/s);
  });

test("a request is decoded regardless of chunk boundaries", async () => {
  const text = `${btoa("a")}${btoa("bcdef")}\r\n${btoa("ghi")}`;
  for (let at = 0; at <= text.length; at++) {
    async function* body() {
      yield* [text.slice(0, at), text.slice(at)].map((part) => Buffer.from(part));
    }
    const chunks: Uint8Array[] = [];
    for await (const chunk of decodedText(
      body(),
      (error) => error,
      () => undefined,
    ))
      chunks.push(chunk);
    assert.equal(Buffer.concat(chunks).toString(), "abcdefghi");
  }
});
