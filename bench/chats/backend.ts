/**
 * The process of the chats' backend and its model.
 * @module
 */
import { setTimeout as sleep } from "node:timers/promises";
import { serve } from "@hono/node-server";
import { JsonToSseTransformStream, UI_MESSAGE_STREAM_HEADERS, type UIMessageChunk } from "ai";
import { createResumableStreamContext, type Publisher } from "resumable-stream/generic";
import { clientIn, givenTarget, serveParent } from "./child.ts";
import { tokenAt, tokensPerS } from "./tokens.ts";

const hostname = "127.0.0.1";
const fetch = await route();
const port = await new Promise((resolve) => {
  serve({ fetch, hostname, port: 0, overrideGlobalObjects: false }, ({ port }) => resolve(port));
});
serveParent(async () => `http://${hostname}:${port}/`);

async function route(): Promise<(request: Request) => Promise<Response>> {
  const target = givenTarget();
  if (target.kind === "redis") return redisRoute(target.url);
  if (target.kind === "nats") return await (await import("./nats.ts")).natsRoute(target.urls, model);
  const { connect, handleChat } = await clientIn(target.sources);
  const tailrace = connect(target.urls, { token: target.token });
  return (request) =>
    handleChat(request, {
      tailrace,
      prefix: `users/${request.headers.get("user")}/`,
      answer: ({ body }) => model(body),
      onError: (error) => console.error(`backend: ${error}`),
    });
}

/** Responds with a resumed stream. The tokens of the original one would not pass through Redis. */
function redisRoute(url: string) {
  const { RedisClient } = Reflect.get(globalThis, "Bun");
  const redis = new RedisClient(url);
  const context = createResumableStreamContext({
    waitUntil: null,
    subscriber: new RedisClient(url),
    publisher: {
      connect: () => redis.connect(),
      publish: (channel, message) => redis.publish(channel, message),
      set: (key, value, options) => redis.set(key, value, ...Object.entries(options ?? {}).flat()),
      get: (key) => redis.get(key),
      incr: (key) => redis.incr(key),
    } satisfies Publisher,
  });
  return async (request: Request) => {
    const body = Object(await request.json());
    const id = crypto.randomUUID();
    const events = () => model(body).pipeThrough(new JsonToSseTransformStream());
    const original = await context.createNewResumableStream(id, events);
    // An answer that has already ended can't be resumed.
    const stream = (await context.resumeExistingStream(id)) ?? original;
    return new Response(stream?.pipeThrough(new TextEncoderStream()), { headers: UI_MESSAGE_STREAM_HEADERS });
  };
}

/** Writes `tokens` tokens, or fewer if the load ends first. The last chunk has their number. */
function model({ tokens, endMs }: Readonly<Record<string, unknown>>): ReadableStream<UIMessageChunk> {
  return new ReadableStream({
    async start(chunks) {
      chunks.enqueue({ type: "start" });
      chunks.enqueue({ type: "text-start", id: "text" });
      let written = 0;
      let dueMs = Date.now();
      do {
        while (dueMs > Date.now()) await sleep(Math.max(Math.ceil(dueMs - Date.now()), 0));
        chunks.enqueue({ type: "text-delta", id: "text", delta: tokenAt(dueMs) });
        dueMs += 1_000 / tokensPerS;
      } while (++written < Number(tokens) && dueMs < Number(endMs));
      chunks.enqueue({ type: "text-end", id: "text" });
      chunks.enqueue({ type: "finish", messageMetadata: { written } });
      chunks.close();
    },
  });
}
