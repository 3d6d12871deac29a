/**
 * A cluster with the keys, the rules and the quota of the guide, and chats on it.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { UIMessageChunk } from "ai";
import { prepareAuth } from "../../src/cli/serve/dev-auth.ts";
import { handleChat, TailraceChatTransport } from "../../src/client/ai/index.ts";
import { connect, signToken, type Tailrace } from "../../src/client/index.ts";
import { type ClusterOptions, startCluster } from "./cluster.ts";
import { Metrics } from "./metrics.ts";

const tokenLifetimeMs = 3_600_000;
const modelTokensPerS = 60;

export type GuideCluster = Awaited<ReturnType<typeof startGuideCluster>>;

/** @param options.limitsUsers If false, users have the backend's limits. */
export async function startGuideCluster(options: ClusterOptions & { folder: string; limitsUsers: boolean }) {
  const { folder, limitsUsers } = options;
  const auth = await prepareAuth(folder, options.args ?? []);
  const sign = (issuer: string, subject: string) => {
    const key = fs.readFileSync(path.join(folder, "keys", `${issuer}.key`), "utf8");
    return signToken({ key, subject, lifetimeMs: tokenLifetimeMs });
  };
  const args = auth.flags.filter(
    (flag, at) => limitsUsers || ![flag, auth.flags[at - 1]].includes("--jwt-user-issuers"),
  );
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(await startCluster({ ...options, args: auth.handoverFlags }));
  const { signal } = new AbortController();
  await auth.handOver(cluster.node(0).url, signal);
  await cluster.end("SIGTERM");
  for (const node of cluster.nodes) node.start({ args });
  await cluster.ready();
  await auth.setFirstPolicy(cluster.node(0).url, signal);
  const token = await sign("service", "admin");
  await using admin = connect(cluster.urls, { token });
  const quota = { prefix: "users/{sub}/", maxStreams: 500n, maxBytes: 1_000_000_000n };
  await admin.services.streams.setQuota({ quota });
  const backendToken = await sign("service", "app");
  const backend = stack.use(connect(cluster.urls, { token: backendToken }));
  const metrics = () => Promise.all(cluster.urls.map((url) => Metrics.of(url, { authorization: `Bearer ${token}` })));
  const owned = stack.move();
  return {
    cluster,
    backend,
    backendToken,
    tokenOf: (user: string) => sign("backend", user),
    metrics,
    /** The sum of a metric over the nodes. */
    async total(metric: string): Promise<number> {
      return (await metrics()).reduce((sum, each) => sum + each.get(metric), 0);
    },
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  };
}

interface Question {
  readonly backend: Tailrace;
  /** The client of the user's page. */
  readonly page: Tailrace;
  readonly user: string;
  readonly tokens: number;
}

/** Asks a question in a new chat, and fails unless the whole answer arrives. */
export async function askInNewChat({ backend, page, user, tokens }: Question) {
  const askedAtMs = performance.now();
  const prefix = `users/${user}/`;
  const writtenAtMs: number[] = [];
  const work: Promise<unknown>[] = [];
  const answer = () =>
    new ReadableStream<UIMessageChunk>({
      async start(chunks) {
        chunks.enqueue({ type: "text-start", id: "text" });
        for (let dueMs = performance.now(); writtenAtMs.length < tokens; dueMs += 1_000 / modelTokensPerS) {
          if (dueMs > performance.now()) await sleep(dueMs - performance.now());
          writtenAtMs.push(dueMs);
          chunks.enqueue({ type: "text-delta", id: "text", delta: "x" });
        }
        chunks.enqueue({ type: "text-end", id: "text" });
        chunks.close();
      },
    });
  const route = { tailrace: backend, prefix, answer, waitUntil: (each: Promise<unknown>) => work.push(each) };
  const transport = new TailraceChatTransport({
    tailrace: page,
    prefix,
    fetch: (_, init) => handleChat(new Request("http://localhost/api/chat", init), route),
  });
  const chunks = await transport.sendMessages({
    chatId: crypto.randomUUID(),
    messages: [{ id: "question", role: "user", parts: [{ type: "text", text: "Why?" }] }],
    trigger: "submit-message",
    messageId: undefined,
    abortSignal: undefined,
  });
  const delaysMs: number[] = [];
  const reader = chunks.getReader();
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    assert.notEqual(next.value.type, "error", JSON.stringify(next.value));
    if (next.value.type !== "text-delta") continue;
    for (const _ of next.value.delta) delaysMs.push(performance.now() - (writtenAtMs[delaysMs.length] ?? Number.NaN));
  }
  await Promise.all(work);
  assert.equal(delaysMs.length, tokens);
  return { delaysMs, firstTokenMs: (writtenAtMs[0] ?? Number.NaN) + (delaysMs[0] ?? Number.NaN) - askedAtMs };
}
