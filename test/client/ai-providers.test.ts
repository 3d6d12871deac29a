/** What a page's question passes to the real provider packages, whose `fetch` is a mock. */
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { after, before, describe, test } from "node:test";
import { convertToModelMessages, type LanguageModel, streamText, toUIMessageStream } from "ai";
import { type AnswerRequest, type HandleChatOptions, readChat } from "../../src/client/ai/index.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { needs } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";
import { chatApp, said } from "./support/chat-app.ts";
import { type Backend, languages, startBackend } from "./support/chat-backends.ts";

const slow = { timeout: 120_000, ...needs(downloads.aiProviders), ...needs(downloads.python) };
const data = temporaryFolder();
let node: NodeProcess;
let tailrace: Tailrace;
let python: Backend | undefined;
before(
  async () => {
    node = await startNode({ data });
    tailrace = connect(node.url);
  },
  { timeout: slow.timeout },
);
after(async () => {
  await python?.[Symbol.asyncDispose]();
  await tailrace.close();
  await node.end("SIGTERM");
});

const providers = {
  "openai-compatible": (sdk, settings) =>
    sdk.createOpenAICompatible({ ...settings, name: "a", baseURL: "http://a.invalid" })("m"),
  openai: (sdk, settings) => sdk.createOpenAI(settings)("gpt-4o"),
  anthropic: (sdk, settings) => sdk.createAnthropic(settings)("claude-sonnet-4-5"),
  google: (sdk, settings) => sdk.createGoogleGenerativeAI(settings)("gemini-2.5-flash"),
};
type Provider = keyof typeof providers;

const text = (providerMetadata: object) => ({ type: "text", text: "hi", providerMetadata });
const file = (fields: object) => ({
  type: "file",
  mediaType: "application/pdf",
  url: "data:application/pdf;base64,AAAA",
  ...fields,
});

/** A part, and what the provider's request has if the part gets through. */
const options: [Provider, object, RegExp][] = [
  ["openai-compatible", text({ openaiCompatible: { role: "system" } }), /"role":"system"/],
  ["anthropic", text({ anthropic: { cacheControl: { type: "ephemeral" } } }), /cache_control/],
  ["anthropic", file({ providerMetadata: { anthropic: { context: "secret" } } }), /"context":"secret"/],
];
const references: [Provider, object, RegExp][] = [
  ["openai", file({ providerReference: { openai: "file-secret" } }), /"file_id":"file-secret"/],
  ["anthropic", file({ providerReference: { anthropic: "file_secret" } }), /"file_id":"file_secret"/],
  ["openai", file({ url: "data:application/pdf;base64,file-secret" }), /"file_id":"file-secret"/],
  ["google", file({ url: "https://generativelanguage.googleapis.com/v1beta/files/secret" }), /"fileUri":"[^"]*secret"/],
  ["google", file({ url: "gs://bucket/secret" }), /"fileUri":"gs:/],
];

/** An application whose provider records each request, and rejects it. */
async function appOf(provider: Provider, given: Partial<HandleChatOptions> = {}) {
  const requests: string[] = [];
  const fetch = async (_: unknown, init: RequestInit) => {
    requests.push(`${init.body}`);
    return new Response("{}", { status: 400 });
  };
  const sdk = await import(createRequire(downloads.aiProviders.path("a.js")).resolve(`@ai-sdk/${provider}`));
  const model: LanguageModel = providers[provider](sdk, { apiKey: "key", fetch });
  // The SDK must not download a file.
  const settings = { model, onError() {}, experimental_download: async (urls) => urls.map(() => null) };
  const answer = async ({ messages }: AnswerRequest) =>
    toUIMessageStream({ stream: streamText({ ...settings, prompt: await convertToModelMessages(messages) }).stream });
  const app = chatApp(tailrace, { answer, ...given });
  const post = async (message: object) => {
    const response = await app.post({ message });
    return { status: response.status, text: await response.text() };
  };
  return { ...app, post, requests };
}

const questionWith = (...parts: object[]) => ({ id: "q", role: "user", parts, metadata: { mood: "fine" } });

for (const language of languages) {
  /** After Python has got the question, TypeScript passes the stored chat to the provider. */
  async function ask(app: Awaited<ReturnType<typeof appOf>>, message: object) {
    if (language === "TypeScript") return await app.post(message);
    python ??= await startBackend(language, node.url);
    const response = await python.post(app.prefix.slice(0, -1), { message });
    if (response.status === 200) await app.post(said("user", "next"));
    return response;
  }

  describe(language, () => {
    test("options for the provider are dropped, but metadata and data parts stay", slow, async () => {
      for (const [provider, part, leak] of options) {
        const app = await appOf(provider);
        const dataPart = { type: "data-note", data: { providerMetadata: 1 } };
        await ask(app, questionWith(part, dataPart));
        assert.equal(app.requests.length, 1);
        assert.doesNotMatch(app.requests[0], leak);
        const { providerMetadata: _, ...kept } = part;
        assert.deepEqual((await readChat(app.place)).messages[0], questionWith(kept, dataPart));
      }
    });

    test("a provider's file is rejected, and the error names the option", slow, async () => {
      for (const [provider, part] of references) {
        const app = await appOf(provider);
        const { status, text } = await ask(app, questionWith(part));
        assert.deepEqual([status, app.requests, await app.streams()], [400, [], []]);
        assert.match(text, language === "Python" ? /trust_parts/ : /trustParts/);
      }
    });
  });
}

test("with trustParts, or without seed and store, each of these reaches its provider", slow, async () => {
  for (const given of [{ trustParts: true }, { seed: undefined }]) {
    for (const [provider, part, leak] of [...options, ...references]) {
      const app = await appOf(provider, given);
      await app.post(questionWith(part));
      assert.match(app.requests[0] ?? `${provider}: ${app.errors}`, leak);
    }
  }
});
