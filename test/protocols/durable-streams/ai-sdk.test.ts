/** The protocol's transport for Vercel's AI SDK works unchanged. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { createDurableChatTransport, toDurableStreamResponse } from "@durable-streams/aisdk-transport";
import { convertToModelMessages, readUIMessageStream, streamText, type UIMessage } from "ai";
import { MockLanguageModelV3 } from "ai/test";
import { Hono } from "hono";
import { temporaryFolder } from "../../support/data-folder.ts";
import { type NodeProcess, startNode } from "../../support/node-process.ts";

const firstHalf = ["A ", "tailrace ", "carries "];
const secondHalf = ["water\n\n", "away ", "from a mill 🌊"];
const question: UIMessage = { id: "1", role: "user", parts: [{ type: "text", text: "What is a tailrace?" }] };

describe("an AI answer", () => {
  const folder = temporaryFolder();
  let node: NodeProcess;
  before(async () => {
    node = await startNode({ data: path.join(folder, "data") });
  });
  after(() => node.end("SIGKILL"));

  test("is resumed by a page that reloads midway, and can be read again after it has ended", async () => {
    const { model, resume } = pausingModel();
    const app = chatApp(model, `${node.url}/v1/stream/answers/1`);
    const openPage = () =>
      createDurableChatTransport({ api: "/api/chat", fetchClient: async (url, init) => await app.request(url, init) });

    const leaving = new AbortController();
    const sent = await openPage().sendMessages({
      trigger: "submit-message",
      chatId: "chat",
      messageId: undefined,
      messages: [question],
      abortSignal: leaving.signal,
    });
    for await (const message of readUIMessageStream({ stream: sent })) {
      if (textOf(message) === firstHalf.join("")) break;
    }
    leaving.abort();

    // The model continues only when the reloaded page has caught up, so the second half arrives live.
    for (const page of ["reloaded", "opened later"]) {
      const stream = await openPage().reconnectToStream({ chatId: "chat" });
      assert.ok(stream !== null);
      let text = "";
      for await (const message of readUIMessageStream({ stream, terminateOnError: true })) {
        text = textOf(message);
        if (text === firstHalf.join("")) resume();
      }
      assert.equal(text, [...firstHalf, ...secondHalf].join(""), page);
    }
    assert.equal(model.doStreamCalls.length, 1);
  });
});

/** The application's server, with one answer. */
function chatApp(model: MockLanguageModelV3, streamUrl: string): Hono {
  return new Hono()
    .post("/api/chat", async ({ req }) => {
      const { messages } = await req.json<{ messages: UIMessage[] }>();
      const result = streamText({ model, messages: await convertToModelMessages(messages) });
      return await toDurableStreamResponse({ source: result.toUIMessageStream(), stream: { writeUrl: streamUrl } });
    })
    .get("/api/chat/:id/stream", () => Response.json({ streamUrl }, { headers: { Location: streamUrl } }));
}

/** A model that generates the first half of its answer, and the second half after `resume()`. */
function pausingModel(): { model: MockLanguageModelV3; resume(): void } {
  let resume = () => {};
  const resumed = new Promise<void>((resolve) => {
    resume = resolve;
  });
  const usage = {
    inputTokens: { total: 5, noCache: 5, cacheRead: 0, cacheWrite: 0 },
    outputTokens: { total: 6, text: 6, reasoning: 0 },
  };
  const model = new MockLanguageModelV3({
    doStream: async () => ({
      stream: new ReadableStream({
        start(parts) {
          parts.enqueue({ type: "text-start", id: "text" });
          for (const delta of firstHalf) parts.enqueue({ type: "text-delta", id: "text", delta });
        },
        async pull(parts) {
          await resumed;
          for (const delta of secondHalf) parts.enqueue({ type: "text-delta", id: "text", delta });
          parts.enqueue({ type: "text-end", id: "text" });
          parts.enqueue({ type: "finish", finishReason: { unified: "stop", raw: "stop" }, usage });
          parts.close();
        },
      }),
    }),
  });
  return { model, resume };
}

function textOf({ parts }: UIMessage): string {
  return parts.map((part) => (part.type === "text" ? part.text : "")).join("");
}
