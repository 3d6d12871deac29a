import { connect, encodeName, signToken } from "tailrace/client";
import { ChatError, type ChatStore, deleteChat, handleChat, renameChat } from "tailrace/client/ai";
import { answer, model } from "./assistant.ts";
import { userOf } from "./stub-sign-in.ts";

const scope = [{ allow: ["view"], patterns: ["users/{sub}/*"] }] as const;
const idleTtlMs = 365 * 24 * 3_600_000;

type Keys = { backend: string; service: string };
type Platform = { waitUntil?: (work: Promise<unknown>) => void; batchIntervalMs?: number };

export function openCluster(nodes: string[], keys: Keys) {
  return { tailrace: connect(nodes, { token: () => signToken({ key: keys.service, subject: "app" }) }), idleTtlMs };
}

/** Returns the handler of `/api/session` and `/api/chat`. */
export function createBackend(nodes: string[], keys: Keys, store?: ChatStore) {
  const cluster = openCluster(nodes, keys);

  return async (request: Request, platform: Platform = {}): Promise<Response> => {
    const user = userOf(request);
    if (user === undefined) return new Response("Sign in first.", { status: 401 });
    const prefix = `users/${encodeName(user)}/`;
    const chats = { ...cluster, prefix, store };
    const { pathname, searchParams } = new URL(request.url);

    if (pathname === "/api/session") {
      const token = await signToken({ key: keys.backend, subject: user, scope });
      return Response.json({ user, nodes, prefix, token, store: store !== undefined, model: model.modelId });
    }
    if (request.method !== "PATCH" && request.method !== "DELETE") {
      return await handleChat(request, { ...chats, answer, seed: false, writerTimeoutMs: 5_000, ...platform });
    }
    // Another site's form can send the user's cookies, but not with these two methods.
    const chatId = searchParams.get("id");
    if (!chatId) return new Response("Name the chat with ?id=.", { status: 400 });
    try {
      if (request.method === "DELETE") await deleteChat({ ...chats, chatId });
      else await renameChat({ ...chats, chatId, title: await request.text() });
      return new Response(null, { status: 204 });
    } catch (error) {
      if (error instanceof ChatError) return new Response(error.message, { status: error.status });
      throw error;
    }
  };
}
