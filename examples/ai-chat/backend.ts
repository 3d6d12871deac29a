import { convertToModelMessages, streamText, toUIMessageStream } from "ai";
import { connect, encodeName, signToken } from "tailrace/client";
import { handleChat } from "tailrace/client/ai";
import { mockModel } from "./mock-model.ts";
import { userOf } from "./stub-sign-in.ts";

const model = mockModel; // Swap this line for a real model.
const scope = [{ allow: ["view"], patterns: ["users/{sub}/*"] }] as const;

type Platform = { waitUntil?: (work: Promise<unknown>) => void; batchIntervalMs?: number };

/** Returns the handler of `POST /api/session` and `POST /api/chat`. */
export function createBackend(nodes: string[], keys: { backend: string; service: string }) {
  const tailrace = connect(nodes, { token: () => signToken({ key: keys.service, subject: "app" }) });

  return async (request: Request, platform: Platform = {}): Promise<Response> => {
    const user = userOf(request);
    if (user === undefined) return new Response("Sign in first.", { status: 401 });
    const prefix = `users/${encodeName(user)}/`;

    if (new URL(request.url).pathname === "/api/session") {
      const token = await signToken({ key: keys.backend, subject: user, scope });
      return Response.json({ user, nodes, prefix, token, model: model.modelId });
    }
    return await handleChat(request, {
      tailrace,
      prefix,
      writerTimeoutMs: 5_000,
      ...platform,
      async answer({ messages, signal }) {
        const prompt = await convertToModelMessages(messages);
        const { stream } = streamText({ model, prompt, abortSignal: signal });
        return toUIMessageStream({ stream });
      },
    });
  };
}
