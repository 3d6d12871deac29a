/** Names that the node doesn't know, in requests. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import { apiServices } from "../../src/server/front/rpc/public-services.ts";
import { AppendRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { envelope } from "./support/raw-call.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());

function post(rpc: string, body: string | Uint8Array, type = "application/json"): Promise<Response> {
  return fetch(`${node.url}/tailrace.v1.${rpc}`, {
    method: "POST",
    headers: { "content-type": type },
    body: Buffer.from(body),
  });
}

const records = [{ value: "YQ==" }];

test("a misspelt name in a JSON append is rejected with the nearest one, and nothing is stored", async () => {
  const cases = [
    [{ records, expectedOfset: "7" }, 'Invalid request: AppendRequest has no field "expectedOfset"', "expectedOffset"],
    [
      { records, expected_ofset: null },
      'Invalid request: AppendRequest has no field "expected_ofset"',
      "expected_offset",
    ],
    [{ records: [...records, { valeu: "YQ==" }] }, 'Invalid request: Record has no field "valeu"', "value"],
    [{ records, producer: { Sequence: "1" } }, 'Invalid request: Producer has no field "Sequence"', "sequence"],
    [{ records, routing: "REFUSE" }, 'Invalid routing: "REFUSE" is not a known value', "ROUTING_REFUSE"],
  ] as const;
  for (const [request, what, nearest] of cases) {
    const response = await post("LogService/Append", JSON.stringify({ stream: "misspelt", ...request }));
    const { code, message } = (await response.json()) as { code: string; message: string };
    assert.deepEqual([code, message], ["invalid_argument", `${what}. Did you mean ${nearest}?`]);
  }
  assert.equal((await fetch(`${node.url}/v1/streams/misspelt`)).status, 404);
});

test("every unary RPC with side effects rejects an unknown field, in Connect and gRPC-Web, and no other does", async () => {
  for (const { parent, name, idempotency, methodKind } of apiServices.flatMap(({ methods }) => methods)) {
    if (methodKind !== "unary") continue;
    const rpc = `${parent.name}/${name}`;
    const json = Buffer.from('{"surplus":1}');
    const responses = [await post(rpc, json), await post(rpc, envelope(json), "application/grpc-web+json")];
    for (const response of responses) {
      const text = `${response.headers.get("grpc-message")} ${await response.text()}`;
      const isRejected = /has (no|an unknown) field/.test(text.replaceAll("%20", " "));
      assert.equal(isRejected, idempotency !== MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS, `${rpc}: ${text}`);
    }
  }
});

test("a misspelt setting in a REST body names the nearest one", async () => {
  const response = await fetch(`${node.url}/v1/streams/a`, { method: "PUT", body: '{"retentionAge":"60"}' });
  assert.equal(response.status, 400);
  assert.match(await response.text(), /Did you mean retentionAgeS\?/);
});

test("binary protobuf may have unknown fields", async () => {
  const known = toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream: "binary", records: [{}] }));
  const response = await post(
    "LogService/Append",
    Buffer.concat([known, Buffer.of(0xf8, 0x06, 1)]),
    "application/proto",
  );
  assert.equal(response.status, 200);
});
