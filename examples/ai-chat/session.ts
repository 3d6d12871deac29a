import { TailraceChatTransport } from "tailrace/client/ai";
import { connect } from "tailrace/client/page";
import type { Message } from "./message.tsx";

export type Session = NonNullable<Awaited<ReturnType<typeof openSession>>>;
type SessionResponse = { user: string; model: string; nodes: string[]; prefix: string; store: boolean; token: string };

/** Undefined if nobody is signed in. */
export async function openSession() {
  const session = await fetchSession();
  if (session === undefined) return undefined;
  const { user, model, nodes, prefix, store } = session;
  const token = async () => (await fetchSession())?.token ?? Promise.reject(new Error("You are signed out."));
  const transport = new TailraceChatTransport<Message>({
    tailrace: connect(nodes, { token }),
    prefix,
    store,
    prepareSendMessagesRequest: ({ id, messages }) => ({ body: { id, message: messages.at(-1) } }),
  });
  return { user, model, transport };
}

async function fetchSession() {
  const response = await fetch("/api/session", { method: "POST" });
  if (response.status === 401) return undefined;
  if (!response.ok) throw new Error(`Cannot get a session: status ${response.status}.`);
  return (await response.json()) as SessionResponse;
}
