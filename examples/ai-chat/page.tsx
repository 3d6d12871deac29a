import { Chat } from "@ai-sdk/react";
import { StrictMode, useCallback, useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { Conversation, type Message } from "./conversation.tsx";
import { openSession, type Session } from "./session.ts";
import { namePattern, signInAs } from "./stub-sign-in.ts";

const root = createRoot(document.body);
openSession().then(
  (session) => root.render(<StrictMode>{session ? <App {...session} /> : <SignIn />}</StrictMode>),
  ({ message }) => root.render(<p role="alert">{message}</p>),
);

function App({ user, model, transport }: Session) {
  const [chat, setChat] = useState<Chat<Message>>();
  const [chats, setChats] = useState<readonly { id: string; title: string }[]>([]);
  const listChats = useCallback(() => {
    transport.list({ limit: 50 }).then((page) => setChats(page.chats), console.error);
  }, [transport]);

  useEffect(() => {
    async function openChat() {
      listChats();
      const id = location.hash.slice(1);
      const chat = new Chat<Message>(id ? await transport.load(id) : { transport });
      if (id === location.hash.slice(1)) setChat(chat);
    }
    void openChat();
    addEventListener("hashchange", openChat);
    return () => removeEventListener("hashchange", openChat);
  }, [transport, listChats]);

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
      </nav>
      {chat && <Conversation key={chat.id} chat={chat} onAnswer={listChats} />}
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
      <button type="submit">Sign in</button>
    </form>
  );
}
