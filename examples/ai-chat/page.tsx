import { Chat } from "@ai-sdk/react";
import { lastAssistantMessageIsCompleteWithApprovalResponses as sendAutomaticallyWhen } from "ai";
import { StrictMode, useCallback, useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { Conversation } from "./conversation.tsx";
import type { Message } from "./message.tsx";
import { openSession, type Session } from "./session.ts";
import { namePattern, signInAs } from "./stub-sign-in.ts";

const chatsPerPage = 50;

const root = createRoot(document.body);
openSession().then(
  (session) => root.render(<StrictMode>{session ? <App {...session} /> : <SignIn />}</StrictMode>),
  ({ message }) => root.render(<p role="alert">{message}</p>),
);

function App({ user, model, transport }: Session) {
  const [chat, setChat] = useState<Chat<Message>>();
  const [chats, setChats] = useState<readonly { id: string; title: string }[]>([]);
  const [limit, setLimit] = useState(chatsPerPage);
  const listChats = useCallback(() => {
    transport.list({ limit, renew: false }).then((page) => setChats(page.chats), console.error);
  }, [transport, limit]);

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
  const listed = chats.find(({ id }) => id === chat?.id);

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
        {chats.length === limit && (
          <button type="button" onClick={() => setLimit(limit + chatsPerPage)}>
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
    if (confirm(`Delete "${title}"?`)) send({ method: "DELETE" }).then(() => location.replace("#"), alert);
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
