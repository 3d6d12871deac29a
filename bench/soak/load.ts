/**
 * The load of the soak: live answers of ever new users, a document with snapshots, a long archived stream, a console and
 * a metrics scraper. Tasks begin at a fixed rate, and check the records that they get.
 * @module
 */
import assert, { AssertionError } from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient as createServiceClient, type Interceptor } from "@connectrpc/connect";
import { createGrpcWebTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { stream as durableStream } from "@durable-streams/client";
import { scopeClaim } from "../../src/access/scope.ts";
import { present } from "../../src/base/assert.ts";
import { administratorRole } from "../../src/certs/identity.ts";
import { http2 } from "../../src/client/http2.ts";
import { connect, json, latestByKey, text } from "../../src/client/index.ts";
import { DebugService } from "../../src/wire/gen/tailrace/v1/debug_pb.ts";
import { PushEvents } from "../../src/wire/gen/tailrace/v1/push_pb.ts";
import { audience, type Credentials, issuer } from "../../test/protocols/support/secured-node.ts";
import { getSecurely } from "../../test/support/certificates.ts";
import { signToken } from "../../test/support/key-server.ts";
import { startPushReceiver } from "../../test/support/push-receiver.ts";
import { until } from "../../test/support/until.ts";
import { answerRecords, recordsPerS, recordValue } from "../answers/load.ts";

const recordEveryMs = 1_000 / recordsPerS;
const writerTimeoutMs = 5_000;
/** Their number has no common factor with that of the followers or the nodes, so all combinations occur. */
const endings = ["done", "done", "stopped", "done", "done", "done", "abandoned"] as const;
/** Long enough for the retry of a failed push. */
const idleTtlMs = 30_000;
const ownStreams = "users/{sub}/*";
const ownRights = { allow: ["view", "create", "append"], streams: [ownStreams] };
export const tokenLifetimeS = 900;
const documentKeys = 20;
const taskMaxMs = 60_000;
/** A busy machine causes a few elections, which may fail a call. Wrong records always fail the run. */
const failedShareMax = 0.01;
const policy = {
  rules: [
    { subject: `jwt:${issuer}:*`, ...ownRights, requireScope: true },
    { subject: "cert:writer", allow: ["create", "append", "read"], streams: ["users/*", "long", "document"] },
    { subject: "cert:writer", allow: ["observe"] },
  ],
};

export interface Load extends AsyncDisposable {
  /** Waits for the open tasks, and prints their counts. @throws {Error} if records were wrong, or many tasks failed. */
  finish(): Promise<void>;
}

/** @param answers The number of answers that run at once. */
export async function startLoad(urls: readonly string[], credentials: Credentials, answers: number): Promise<Load> {
  const ca = credentials.authority.pem;
  const tlsOf = async (name: string, roles: string[]) => {
    const pair = await credentials.authority.make({ kind: "client", name, roles });
    // The files let you call the nodes during a run, for example with `tailrace debug`.
    credentials.authority.write(name, pair);
    return { ca, cert: pair.certificate, key: pair.key };
  };
  const adminTls = await tlsOf("admin", [administratorRole]);
  const transports = urls.map((baseUrl) =>
    createGrpcWebTransport({ baseUrl, httpVersion: "2", nodeOptions: adminTls }),
  );
  const debug = transports.map((transport) => createServiceClient(DebugService, transport));
  const admins = transports.map((transport) => connect(urls, { transport }));
  const admin = inTurn(admins, 0).services;
  await admin.access.setPolicy({ policy: JSON.stringify(policy) });
  await until(async () => (await admin.streams.listStreams({ prefix: "_audit" })).streams.length > 0);
  await admin.streams.updateStream({ name: "_audit", settings: { retentionAgeS: 60n } });
  const writer = connect(urls, { http: http2(await tlsOf("writer", [])) });
  await admin.streams.setQuota({ quota: { prefix: ownStreams, maxStreams: 100n, maxBytes: 50_000_000n } });
  const tasks = new Tasks();

  /** By stream. Each takes a pushed close, and returns the status. */
  const endpoints = new Map<string, (closed: unknown) => number>();
  const receiver = await startPushReceiver({
    answer({ stream, body }) {
      receiver.requests.length = 0;
      return endpoints.get(stream)?.(JSON.parse(body.toString()).closed) ?? 204;
    },
  });
  const { url, secret } = receiver;
  // After an election, the new sender waits for the timeout. The answer must not expire meanwhile.
  const settings = { url, secret, events: PushEvents.CLOSES, timeoutMs: 5_000 };
  await admin.push.setSubscription({ name: "answers", streams: "users/*", ...settings });

  const followers = {
    async *"gRPC-Web"(baseUrl: string, name: string, headers: Record<string, string>, signal: AbortSignal) {
      const sessionManager = new Http2SessionManager(baseUrl, {}, { ca });
      const sendToken: Interceptor = (next) => (request) => {
        for (const [name, value] of Object.entries(headers)) request.header.set(name, value);
        return next(request);
      };
      const transport = createGrpcWebTransport({
        baseUrl,
        httpVersion: "2",
        sessionManager,
        interceptors: [sendToken],
      });
      await using page = connect(baseUrl, { transport });
      try {
        for await (const { value } of page.stream(name, { codec: json() }).read({ follow: true, signal })) yield value;
      } finally {
        sessionManager.abort();
      }
    },
    SSE: durableFollower("sse", ca),
    "long-poll": durableFollower("long-poll", ca),
  };

  const tokenOf = (sub: string) => {
    const exp = Math.floor(Date.now() / 1000) + tokenLifetimeS;
    return signToken(credentials.signingKey, { iss: issuer, aud: audience, sub, exp, [scopeClaim]: [ownRights] });
  };

  tasks.every((answerRecords * recordEveryMs) / answers, "answer", async (turn) => {
    const name = `users/user-${turn}/answer`;
    const token = await tokenOf(`user-${turn}`);
    const reason = inTurn(endings, turn);
    const length = 1 + (reason === "done" ? answerRecords : answerRecords / 2);
    const values = Array.from({ length }, (_, at) => recordValue(at));
    await using user = connect(inTurn(urls, turn), { token, http: http2({ ca }) });
    const answer = user.stream(name, {
      codec: json<string>(),
      contentType: "application/json",
      idleTtlMs,
      writerTimeoutMs,
    });
    await answer.create();
    tasks.run("push", async () => {
      let failuresLeft = turn % 10 === 0 ? 1 : 0;
      const pushed = await new Promise((resolve) => {
        endpoints.set(name, (closed) => {
          if (failuresLeft-- > 0) return 500;
          resolve(closed);
          return 204;
        });
      });
      endpoints.delete(name);
      assert.deepEqual(pushed, { reason, endOffset: String(length) });
    });
    const [kind, follow] = inTurn(Object.entries(followers), turn);
    tasks.run(kind, async () => {
      const expected = turn % 4 === 0 ? values.slice(0, recordsPerS) : values;
      const baseUrl = inTurn(urls, Math.floor(turn / urls.length));
      const leaving = new AbortController();
      const got: unknown[] = [];
      for await (const value of follow(baseUrl, name, { authorization: `Bearer ${token}` }, leaving.signal)) {
        if (got.push(value) < expected.length || expected === values) continue;
        leaving.abort();
        break;
      }
      assert.deepEqual(got, expected);
    });
    // Unlike a writable, plain appends send no keep-alives.
    if (reason === "abandoned") return await writePaced(values, (value) => answer.append(value));
    const writable = answer.writable();
    const ended = once(writable.signal, "abort");
    const output = writable.getWriter();
    await writePaced(values, (value) => output.write(value));
    if (reason === "done") return await output.close();
    // The stop waits for the last record, so that the answer's length is known.
    const backend = writer.stream(name);
    for await (const _ of backend.read({ follow: true, limit: length }));
    await backend.close({ reason });
    await ended;
  });

  const table = latestByKey(text);
  const editAt = (offset: number) => `${offset} `.padEnd(8 << 10, "x");
  const document = writer.stream("document", { codec: text });
  await document.create();
  tasks.every(500, "edit", async (turn) => {
    await document.append(editAt(turn), { key: String(turn % documentKeys) });
  });
  tasks.every(10_000, "fold and save", async (turn) => {
    const opened = inTurn(admins, turn).stream("document", { codec: text });
    for await (const { state, position, nextOffset } of opened.fold(table)) {
      const offsets = Array.from({ length: Math.min(documentKeys, nextOffset) }, (_, at) => nextOffset - 1 - at);
      assert.deepEqual(state, new Map(offsets.map((offset) => [String(offset % documentKeys), editAt(offset)])));
      await opened.saveSnapshot(state, { position, codec: table.codec, trim: true });
    }
  });
  tasks.every(3_000, "gzip read", async (turn) => {
    const init = { headers: { "accept-encoding": "gzip" }, tls: adminTls };
    const response = await fetch(`${inTurn(urls, turn)}/v1/streams/document/records?values=text`, init);
    const body = await response.text();
    const encoding = response.headers.get("content-encoding");
    if (!response.ok || encoding !== "gzip") throw new Error(`Status ${response.status} with encoding ${encoding}`);
    assert.ok(body.includes(editAt(Number(response.headers.get("tailrace-next-offset")) - 1)));
  });

  const long = writer.stream("long", { codec: text, localRetentionBytes: 2 << 20, retentionBytes: 12 << 20 });
  const valueAt = (offset: number) => `${offset} `.padEnd(128 << 10, "x");
  let end = 0;
  await long.create();
  tasks.every(1_000, "long append", async (turn) => {
    end = (await long.append(valueAt(turn))).offset + 1;
  });
  tasks.every(5_000, "archived read", async (turn) => {
    // These records are beyond the local retention, and well within the retention.
    const from = end - 64;
    if (from < 0) return;
    const got: boolean[] = [];
    const records = inTurn(admins, turn).stream("long", { codec: text }).read({ from, limit: 16 });
    for await (const { value } of records) got.push(value === valueAt(from + got.length));
    assert.deepEqual(got, Array(16).fill(true));
  });

  tasks.every(2_000, "console", async (turn) => {
    const { access, streams, consumers, push } = inTurn(admins, turn).services;
    await inTurn(debug, turn).getNodeReports({ namesMax: 20 });
    await access.getCaller({});
    await streams.listStreams({ prefix: "users/", fold: true, pageSize: 100 });
    await streams.getStream({ name: "long" });
    await streams.listQuotaUsage({});
    await consumers.listCursors({});
    await consumers.listGroups({});
    await push.listSubscriptions({});
  });
  tasks.every(5_000, "scrape", async (turn) => {
    const { status, body } = await getSecurely(`${inTurn(urls, turn)}/metrics`, adminTls);
    if (status !== 200) throw new Error(`Status ${status}: ${body}`);
  });

  return {
    finish: () => tasks.finish(),
    async [Symbol.asyncDispose]() {
      tasks.stop();
      await writer.close();
      await receiver.close();
    },
  };
}

function inTurn<T>(all: readonly T[], turn: number): T {
  return present(all[turn % all.length], "the list is not empty");
}

async function writePaced(values: readonly string[], write: (value: string) => Promise<unknown>): Promise<void> {
  const beginMs = performance.now();
  for (const [at, value] of values.entries()) {
    await sleep(Math.max(0, beginMs + at * recordEveryMs - performance.now()));
    await write(value);
  }
}

function durableFollower(live: "sse" | "long-poll", ca: string) {
  // `tls` is Bun's extension.
  const trusting: typeof fetch = (url, init) => fetch(url, { ...init, tls: { ca } } as RequestInit);
  return async function* (baseUrl: string, name: string, headers: Record<string, string>, signal: AbortSignal) {
    const response = await durableStream({
      url: `${baseUrl}/v1/stream/${name}`,
      live,
      headers,
      signal,
      fetch: trusting,
    });
    yield* response.jsonStream();
  };
}

/** Runs tasks in the background, and counts their outcomes by kind. */
class Tasks {
  readonly #timers: NodeJS.Timeout[] = [];
  readonly #open = new Set<Promise<void>>();
  readonly #counts = new Map<string, { begun: number; failed: number; wrong: number }>();

  every(intervalMs: number, kind: string, task: (turn: number) => Promise<void>): void {
    let turn = 0;
    this.#timers.push(setInterval(() => this.run(kind, () => task(turn++)), intervalMs));
  }

  run(kind: string, task: () => Promise<void>): void {
    const counts = this.#counts.get(kind) ?? { begun: 0, failed: 0, wrong: 0 };
    this.#counts.set(kind, counts);
    counts.begun++;
    const timeout = sleep(taskMaxMs, undefined, { ref: false }).then(() => {
      throw new Error(`It took more than ${taskMaxMs} ms`);
    });
    const outcome = Promise.race([task(), timeout]).catch((error) => {
      counts[error instanceof AssertionError ? "wrong" : "failed"]++;
      console.log(`soak: ${kind} failed at ${new Date().toISOString()}: ${error}`);
    });
    this.#open.add(outcome);
    void outcome.then(() => this.#open.delete(outcome));
  }

  stop(): void {
    for (const timer of this.#timers) clearInterval(timer);
  }

  async finish(): Promise<void> {
    this.stop();
    while (this.#open.size > 0) await Promise.all(this.#open);
    const bad = [...this.#counts].filter(([kind, { begun, failed, wrong }]) => {
      console.log(`soak: ${kind}:`.padEnd(20), `${begun} times, ${failed} failed, ${wrong} with wrong records`);
      return wrong > 0 || failed > failedShareMax * begun;
    });
    if (bad.length > 0) throw new Error(`These parts of the load have failed: ${bad.map(([kind]) => kind).join(", ")}`);
  }
}
