import assert from "node:assert/strict";
import { test } from "node:test";
import { Webhook } from "standardwebhooks";
import { json, PushError, pushHandler, text, verifyPush } from "./push.ts";

const secretOf = (character: string) => `whsec_${character.repeat(32)}`;
const [secret, other] = [secretOf("a"), secretOf("b")];
const time = "2026-01-31T12:00:00.123456Z";
const utf8 = (value: string) => new TextEncoder().encode(value);

function bodyOf(...values: string[]): string {
  const records = values.map((value, offset) => ({ offset: `${offset}`, time, value }));
  return JSON.stringify({ subscription: "billing", stream: "orders", streamId: "7", records });
}

function headersOf(body: string, { secrets = [secret], ageS = 0 } = {}): Record<string, string> {
  const at = new Date(Date.now() - ageS * 1_000);
  return {
    "webhook-id": "msg_1",
    "webhook-timestamp": `${Math.floor(at.getTime() / 1_000)}`,
    "webhook-signature": secrets.map((each) => new Webhook(each).sign("msg_1", at, body)).join(" "),
    "tailrace-deliveries": "2",
  };
}

function requestOf(body = bodyOf("1"), headers = headersOf(body)): Request {
  return new Request("http://127.0.0.1/", { method: "POST", headers, body });
}

test("a verified request gives records as a read does", async () => {
  const records = [
    { offset: "4", time, value: "\ufeffgrüß" },
    {
      offset: "9",
      time: "0001-01-01T00:00:00Z",
      appendTime: time,
      key: "",
      valueBase64: "/w==",
      headers: [{ name: "h", valueBase64: "/g==" }],
    },
  ];
  const body = JSON.stringify({ subscription: "billing", stream: "orders", streamId: "7", records });
  const appendTime = new Date("2026-01-31T12:00:00.123Z");
  assert.deepEqual(await verifyPush(requestOf(body), { secret }), {
    id: "msg_1",
    subscription: "billing",
    stream: "orders",
    streamId: 7n,
    deliveries: 2,
    records: [
      { value: utf8("\ufeffgrüß"), offset: 4, key: undefined, headers: [], time: appendTime, appendTime },
      {
        value: Uint8Array.of(0xff),
        offset: 9,
        key: new Uint8Array(),
        headers: [{ name: "h", value: Uint8Array.of(0xfe) }],
        time: new Date("0001-01-01T00:00:00Z"),
        appendTime,
      },
    ],
  });
});

test("any of several secrets may match any of several signatures", async () => {
  const body = bodyOf("a");
  const request = requestOf(body, headersOf(body, { secrets: [other, secret] }));
  const { records } = await verifyPush(request, { secret: [undefined, secretOf("c"), `${secret}\n`], codec: text });
  assert.equal(records[0]?.value, "a");
});

const body = bodyOf("1");
const changed = (name: string, change: (value: string) => string) => {
  const headers = headersOf(body);
  return requestOf(body, { ...headers, [name]: change(headers[name] ?? "") });
};
const rejected = [
  ["another secret", 401, /no signature/, () => requestOf(body, headersOf(body, { secrets: [other] }))],
  ["a changed body", 401, /no signature/, () => requestOf(bodyOf("2"), headersOf(body))],
  ["a changed id", 401, /no signature/, () => changed("webhook-id", () => "msg_2")],
  ["a changed time", 401, /no signature/, () => changed("webhook-timestamp", (at) => `${Number(at) - 1}`)],
  ["a longer signature", 401, /no signature/, () => changed("webhook-signature", (given) => `${given}=`)],
  ["a shorter signature", 401, /no signature/, () => changed("webhook-signature", () => "v1,")],
  ["no headers", 401, /no webhook-id header/, () => new Request("http://127.0.0.1/")],
  ["an old time", 401, /toleranceMs/, () => requestOf(body, headersOf(body, { ageS: 310 }))],
  ["a future time", 401, /toleranceMs/, () => requestOf(body, headersOf(body, { ageS: -310 }))],
  ["a large body", 413, /bodyMaxBytes \(1000\)/, () => requestOf(bodyOf("a".repeat(1_000)))],
  ["another kind of body", 400, /has no records/, () => requestOf("{}")],
] as const;
for (const [name, status, why, request] of rejected) {
  test(`a request with ${name} gets ${status}, and doesn't reach the function`, async () => {
    await assert.rejects(verifyPush(request(), { secret, bodyMaxBytes: 1_000 }), PushError);
    const response = await pushHandler({ secret, bodyMaxBytes: 1_000 }, () => assert.fail())(request());
    assert.equal(response.status, status);
    assert.match(await response.text(), why);
  });
}

test("a missing or malformed secret, and a body that was read, are errors of the program", async () => {
  for (const missing of [undefined, "", [], [undefined]]) {
    await assert.rejects(verifyPush(requestOf(), { secret: missing }), /^TypeError: .*the secret is not set/);
  }
  for (const malformed of ["whsec_", "whsec_YWJj", `${secret}!`, secret.slice(6)]) {
    await assert.rejects(verifyPush(requestOf(), { secret: malformed }), /^TypeError: .*a secret must be whsec_, then/);
  }
  const request = requestOf();
  await request.text();
  await assert.rejects(verifyPush(request, { secret }), /^TypeError: .*its body was already read/);
});

test("a handler answers 204, the function's own response, or 500 without a body", async () => {
  const errors: unknown[] = [];
  const handler = pushHandler(
    { secret: (env: { SECRET: string }) => env.SECRET, codec: json<number>(), onError: (error) => errors.push(error) },
    ({ records }, env) => {
      assert.equal(env.SECRET, secret);
      if (records[0]?.value === 2) throw new RangeError("private");
      return records[0]?.value === 3 ? new Response(null, { status: 429 }) : "done";
    },
  );
  const answers: unknown[] = [];
  for (const value of ["1", "2", "3", "{"]) {
    const response = await handler(requestOf(bodyOf(value)), { SECRET: secret });
    answers.push(`${response.status}${await response.text()}`);
  }
  assert.deepEqual(answers, ["204", "500", "429", "500"]);
  assert.match(errors.join("\n"), /^RangeError: private\nTypeError: Cannot decode record 0 of stream "orders": /);
});

test("onUndecodable takes the records that the codec rejects", async () => {
  const skipped: Uint8Array[] = [];
  const { records } = await verifyPush(requestOf(bodyOf("1", "{", "3")), {
    secret,
    codec: json<number>(),
    onUndecodable: (_, { value }) => skipped.push(value),
  });
  assert.deepEqual([records.map(({ value }) => value), skipped], [[1, 3], [utf8("{")]]);
});
