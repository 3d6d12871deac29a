import { Chat } from "@ai-sdk/react";
import { lastAssistantMessageIsCompleteWithApprovalResponses as sendAutomaticallyWhen } from "ai";
import { StrictMode, useCallback, useEffect, useRef, useState } from "react";
import { createRoot } from "react-dom/client";
import { Conversation } from "./conversation.tsx";
import type { Message } from "./message.tsx";
import { openSession, type Session } from "./session.ts";
import { namePattern, signInAs } from "./stub-sign-in.ts";

const chatsPerClick = 50;
const chatsPerRequestMax = 1_000;

type List = { chats: { id: string; title: string }[]; hasOlder: boolean };

const root = createRoot(document.body);
openSession().then(
  (session) => root.render(<StrictMode>{session ? <App {...session} /> : <SignIn />}</StrictMode>),
  ({ message }) => root.render(<p role="alert">{message}</p>),
);

function App({ user, model, transport }: Session) {
  const [chat, setChat] = useState<Chat<Message>>();
  const [{ chats, hasOlder }, setList] = useState<List>({ chats: [], hasOlder: false });
  const [count, setCount] = useState(chatsPerClick);
  const latestList = useRef<Promise<List>>(undefined);
  const listChats = useCallback(() => {
    const listing = listUpTo(count, transport);
    latestList.current = listing;
    listing.then((list) => latestList.current === listing && setList(list), console.error);
  }, [transport, count]);

  useEffect(() => {
    async function openChat() {
      const id = location.hash.slice(1);
      const options = id ? await transport.load(id) : { transport };
      if (id === location.hash.slice(1)) setChat(new Chat<Message>({ ...options, sendAutomaticallyWhen }));
    }
    void openChat();
    addEventListener("hashchange", openChat);
    return () => removeEventListener("hashchange", openChat);
  }, [transport]);
  useEffect(() => chat && transport.follow(chat), [transport, chat]);
  // A link may lead to a chat that is older than the list.
  const linked = chat?.messages.length ? { id: chat.id, title: "" } : undefined;
  const listed = chats.find(({ id }) => id === chat?.id) ?? (hasOlder ? linked : undefined);

  return (
    <div className="app">
      <header>
        <h1>Resumable chat</h1>
        <span className="badge">{model}</span>
        <span className="user">{user}</span>
        <button type="button" onClick={() => signInAs("")}>
          Sign out
        </button>
      </header>
      <nav aria-label="Your chats">
        <a className="new" href="/#">
          + New chat
        </a>
        {chats.map(({ id, title }) => (
          <a key={id} href={`#${id}`} aria-current={id === chat?.id}>
            {title}
          </a>
        ))}
        {hasOlder && (
          <button type="button" onClick={() => setCount(count + chatsPerClick)}>
            Older chats
          </button>
        )}
      </nav>
      <main>
        {listed && <Toolbar {...listed} onRename={listChats} />}
        {chat && <Conversation key={chat.id} chat={chat} onAnswer={listChats} />}
      </main>
    </div>
  );
}

/** Starts at the top each time, because a question moves its chat there. */
async function listUpTo(count: number, transport: Session["transport"]): Promise<List> {
  const chats: List["chats"] = [];
  let pageToken: string | undefined;
  do {
    const limit = Math.min(count - chats.length, chatsPerRequestMax);
    const page = await transport.list({ order: "lastTurn", limit, pageToken, renew: false });
    chats.push(...page.chats);
    pageToken = page.nextPageToken;
  } while (pageToken !== undefined && chats.length < count);
  return { chats, hasOlder: pageToken !== undefined };
}

function Toolbar({ id, title, onRename }: { id: string; title: string; onRename: () => void }) {
  async function send(request: RequestInit) {
    const response = await fetch(`/api/chat?id=${encodeURIComponent(id)}`, request);
    if (!response.ok) throw new Error(await response.text());
  }
  function rename() {
    const body = prompt("Rename this chat", title)?.trim();
    if (body) send({ method: "PATCH", body }).then(onRename, alert);
  }
  function remove() {
    if (confirm(`Delete "${title || "this chat"}"?`))
      send({ method: "DELETE" }).then(() => location.replace("#"), alert);
  }
  return (
    <div className="toolbar">
      <h2>{title}</h2>
      <button type="button" onClick={rename}>
        Rename
      </button>
      <button type="button" onClick={remove}>
        Delete
      </button>
    </div>
  );
}

function SignIn() {
  return (
    <form className="sign-in" action={(form) => signInAs(String(form.get("name")))}>
      <h1>Resumable chat</h1>
      <p>This sign-in is a stub: any name works, without a password. Each name has its own chats.</p>
      <input
        name="name"
        aria-label="Name"
        defaultValue="alice"
        pattern={namePattern}
        title="Up to 32 of A-Z, a-z, 0-9 and _.@-"
        required
      />
      <button type="submit" className="primary">
        Sign in
      </button>
    </form>
  );
}
