import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { Webhook } from "standardwebhooks";
import { systemRandom } from "../host/random.ts";
import { RecordSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { type PushedRecords, pushRequest } from "./request.ts";
import { formatSecret, newSecret } from "./secrets.ts";

const bytes = (text: string) => new TextEncoder().encode(text);

function record(offset: number, appendTimeMicros = 1_000_000, fields: MessageInitShape<typeof RecordSchema> = {}) {
  const payload = toBinary(RecordSchema, create(RecordSchema, fields));
  return { offset, deliveries: 1, stored: { payload, start: 0, end: payload.length, appendTimeMicros } };
}

const delivery: PushedRecords = {
  subscription: { name: "billing", id: 3, generation: 1 },
  stream: { name: "orders/eu", id: 7 },
  records: [record(4), record(5)],
  secrets: [newSecret(systemRandom), newSecret(systemRandom)],
  nowMicros: Date.now() * 1000,
};

test("the standardwebhooks package verifies a request with each secret, and finds the records as REST shows them", () => {
  const records = [
    record(4, 1_000_000, { value: bytes('\ufeffgrüß "🙂"\u2028') }),
    record(9, 2_000_001, {
      key: bytes("k"),
      value: Uint8Array.of(0xff),
      headers: [{ name: "h", value: Uint8Array.of(0xfe) }],
      time: { seconds: 60n },
    }),
  ];
  const { headers, body } = pushRequest({ ...delivery, records });
  for (const secret of delivery.secrets) {
    assert.deepEqual(new Webhook(formatSecret(secret)).verify(Buffer.from(body), headers), {
      subscription: "billing",
      stream: "orders/eu",
      streamId: "7",
      records: [
        { offset: "4", time: "1970-01-01T00:00:01Z", value: '\ufeffgrüß "🙂"\u2028' },
        {
          offset: "9",
          time: "1970-01-01T00:01:00Z",
          appendTime: "1970-01-01T00:00:02.000001Z",
          key: "k",
          valueBase64: "/w==",
          headers: [{ name: "h", valueBase64: "/g==" }],
        },
      ],
    });
  }
  assert.throws(() => new Webhook(formatSecret(newSecret(systemRandom))).verify(Buffer.from(body), headers));
});

test("a retry has the webhook-id and the body of the first request, and counts its deliveries in a header", () => {
  const first = pushRequest(delivery);
  const records = [record(4), { ...record(5), deliveries: 3 }];
  const retry = pushRequest({ ...delivery, records, secrets: [newSecret(systemRandom)], nowMicros: 5 });
  assert.deepEqual(
    [retry.headers["webhook-id"], retry.body, retry.headers["tailrace-deliveries"]],
    [first.headers["webhook-id"], first.body, "3"],
  );
});

test("another subscription, a replay, another stream, other records or a reused offset get another webhook-id", () => {
  const changes: Partial<PushedRecords>[] = [
    {},
    { subscription: { ...delivery.subscription, id: 4 } },
    { subscription: { ...delivery.subscription, generation: 2 } },
    { stream: { ...delivery.stream, id: 8 } },
    { records: [record(4)] },
    { records: [record(4), record(6)] },
    { records: [record(4), record(5, 1_000_001)] },
  ];
  const ids = changes.map((change) => pushRequest({ ...delivery, ...change }).headers["webhook-id"]);
  assert.equal(new Set(ids).size, changes.length);
});

test("long text that escapes would more than double is sent as Base64", () => {
  const [zeros, quotes] = [Buffer.alloc(1_000_000), '"'.repeat(100)];
  const headers = [{ name: "h", value: zeros.subarray(0, 66) }];
  const fields = [{ value: zeros }, { key: Uint8Array.of(0), value: bytes(quotes), headers }];
  const { body } = pushRequest({ ...delivery, records: fields.map((each, offset) => record(offset, 0, each)) });
  const time = "1970-01-01T00:00:00Z";
  assert.deepEqual(JSON.parse(Buffer.from(body).toString()).records, [
    { offset: "0", time, valueBase64: zeros.toString("base64") },
    { offset: "1", time, key: "\0", value: quotes, headers: [{ name: "h", valueBase64: "A".repeat(88) }] },
  ]);
});
