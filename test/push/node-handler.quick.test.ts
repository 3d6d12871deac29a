/** `pushHandler` in node:http and Express. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import express from "express";
import { Webhook } from "standardwebhooks";
import { pushHandler, text } from "../../src/client/push.ts";

const secret = `whsec_${"a".repeat(32)}`;
const errors: unknown[] = [];
const onError = (error: unknown) => errors.push(error);
const handler = pushHandler({ secret, codec: text, bodyMaxBytes: 1_000, onError }, ({ records: [record] }) => {
  if (record?.value === "throw") throw new Error("é\r\n\ud800");
  return record?.value === "ok" ? undefined : new Response("busy", { status: 429, headers: { "retry-after": "7" } });
});

for (const [name, listener] of Object.entries<http.RequestListener>({
  "node:http": handler,
  Express: express().post("/", handler),
  "Express after raw()": express().post("/", express.raw({ type: "application/json" }), handler),
  "Express after a parser of another type": express().use(express.urlencoded()).post("/", handler),
})) {
  test(`the handler responds in ${name}`, async () => {
    assert.deepEqual(await post(listener, "ok"), [204, null]);
    assert.deepEqual(await post(listener, "busy"), [429, "7"]);
    assert.deepEqual(await post(listener, "throw"), [500, encodeURIComponent("é \ufffd")]);
    assert.deepEqual(await post(listener, "ok", `whsec_${"b".repeat(32)}`), [401, null]);
    assert.deepEqual(await post(listener, "x".repeat(2_000)), [413, null]);
  });
}

test("if a parser has consumed the body, the error says so, but not to the unverified caller", async () => {
  assert.deepEqual(await post(express().use(express.json()).post("/", handler), "ok"), [500, null]);
  assert.match(String(errors.at(-1)), /a parser has consumed its body.*express\.raw/);
});

test("the function may respond through `res`", async () => {
  const own = pushHandler({ secret }, (_push, response: http.ServerResponse) => response.writeHead(410).end());
  assert.deepEqual(await post(own, "ok"), [410, null]);
});

/** Resolves with the status, and the header that explains it. */
async function post(listener: http.RequestListener, value: string, key = secret): Promise<unknown[]> {
  const server = http.createServer(listener);
  await once(server.listen(0, "127.0.0.1"), "listening");
  const time = new Date();
  const body = JSON.stringify({
    subscription: "s",
    stream: "a",
    streamId: "7",
    records: [{ offset: "0", time, value }],
  });
  try {
    const { status, headers } = await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, {
      method: "POST",
      body,
      headers: {
        "content-type": "application/json",
        "webhook-id": "msg_1",
        "webhook-timestamp": `${Math.floor(time.getTime() / 1_000)}`,
        "webhook-signature": new Webhook(key).sign("msg_1", time, body),
      },
    });
    return [status, headers.get("retry-after") ?? headers.get("tailrace-error")];
  } finally {
    server.close();
    server.closeAllConnections();
  }
}
