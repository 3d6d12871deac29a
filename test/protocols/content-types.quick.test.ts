/** Media types are case-insensitive (RFC 9110, section 8.3.1). */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { AppendRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { envelope, rawRequest } from "./support/raw-call.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());

const json = (stream: string) => Buffer.from(JSON.stringify({ stream, records: [{ value: btoa("one") }] }));
const proto = (stream: string) =>
  toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream, records: [{ value: Buffer.from("one") }] }));

const bodies: Record<string, (stream: string) => Uint8Array> = {
  "Application/JSON": json,
  "APPLICATION/PROTO": proto,
  "application/grpc-web+JSON": (stream) => envelope(json(stream)),
  "Application/gRPC-Web+Proto": (stream) => envelope(proto(stream)),
  "application/gRPC-Web-Text": (stream) => Buffer.from(Buffer.from(envelope(proto(stream))).toString("base64")),
};

for (const [at, [type, bodyFor]] of Object.entries(bodies).entries())
  test(`an append as ${type} is stored`, async () => {
    const stream = `case-${at}`;
    const path = "/tailrace.v1.LogService/Append";
    const { status } = await rawRequest(node.url, { path, headers: { "content-type": type }, body: bodyFor(stream) });
    const stored = await fetch(`${node.url}/v1/streams/${stream}/records`, { headers: { accept: "text/plain" } });
    assert.deepEqual([status, await stored.text()], [200, "one\n"]);
  });
