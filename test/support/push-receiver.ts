/**
 * An endpoint for subscriptions, on loopback. It verifies each request with the `standardwebhooks` package.
 * @module
 */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import * as http from "node:http";
import { buffer } from "node:stream/consumers";
import { Webhook } from "standardwebhooks";
import { until } from "./until.ts";

/** A record as the body has it. */
export interface PushedRecord {
  readonly offset: string;
  readonly time: string;
  readonly appendTime?: string;
  readonly key?: string;
  readonly keyBase64?: string;
  readonly value?: string;
  readonly valueBase64?: string;
  readonly headers?: readonly { readonly name: string; readonly value?: string; readonly valueBase64?: string }[];
}

/** A request that was verified. */
export interface Pushed {
  /** Its `webhook-id`. */
  readonly id: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Buffer;
  readonly subscription: string;
  readonly stream: string;
  readonly streamId: string;
  readonly records: readonly PushedRecord[];
}

/** Resolves with the status to send, or with undefined if it takes care of the response itself. */
export type Answer = (push: Pushed, response: http.ServerResponse) => number | undefined | Promise<number | undefined>;

export interface PushReceiver extends AsyncDisposable {
  /** The origin. Every path is accepted. */
  readonly url: string;
  /** Give it to the subscription, or replace it with the subscription's secret before a record is sent. */
  secret: string;
  answer: Answer;
  /** In the order of arrival, whatever the answer was. */
  readonly requests: Pushed[];
  /** Waits until `count` records have arrived, including repeats. Resolves with all records so far. */
  records(count: number): Promise<PushedRecord[]>;
  /** Rejects if a request has failed verification. */
  close(): Promise<void>;
}

/** @param options.port The port of a receiver that was closed, to end an outage. */
export async function startPushReceiver(
  options: { readonly secret?: string; readonly answer?: Answer; readonly port?: number } = {},
): Promise<PushReceiver> {
  const failures: unknown[] = [];
  const server = http.createServer(async (request, response) => {
    // A sender that is killed may leave a request incomplete.
    const body = await buffer(request).catch(() => undefined);
    if (body === undefined || !request.complete) return;
    try {
      const push = verified(request, body, receiver.secret);
      receiver.requests.push(push);
      const status = await receiver.answer(push, response);
      if (status !== undefined) response.writeHead(status).end();
    } catch (error) {
      failures.push(error);
      response.destroy();
    }
  });
  await once(server.listen(options.port ?? 0, "127.0.0.1"), "listening");
  const address = server.address();
  assert.ok(address !== null && typeof address === "object");
  const receiver: PushReceiver = {
    url: `http://127.0.0.1:${address.port}`,
    secret: options.secret ?? `whsec_${randomBytes(32).toString("base64")}`,
    answer: options.answer ?? (() => 204),
    requests: [],
    async records(count) {
      const all = () => receiver.requests.flatMap(({ records }) => records);
      await until(() => failures.length > 0 || all().length >= count);
      assert.deepEqual(failures, []);
      return all();
    },
    async close() {
      const closed = new Promise((resolve) => server.close(resolve));
      server.closeAllConnections();
      await closed;
      assert.deepEqual(failures, []);
    },
    [Symbol.asyncDispose]: () => receiver.close(),
  };
  return receiver;
}

function verified(request: http.IncomingMessage, body: Buffer, secret: string): Pushed {
  assert.equal(request.method, "POST");
  const headers = Object.fromEntries(Object.entries(request.headers).map(([name, value]) => [name, String(value)]));
  const content = new Webhook(secret).verify(body, headers) as Omit<Pushed, "id" | "path" | "headers" | "body">;
  return { ...content, id: headers["webhook-id"] ?? "", path: request.url ?? "", headers, body };
}
