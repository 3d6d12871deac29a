import { type Chat, useChat } from "@ai-sdk/react";
import type { UIMessage } from "ai";
import { useEffect, useState } from "react";

const endings = { done: "Done", stopped: "Stopped", failed: "Failed", abandoned: "Abandoned by the backend" };
const labels = { ...endings, writing: "Writing…", interrupted: "Interrupted" };
const suggestions = ["What if I reload?", "Count until I stop you", "Think for a long time", "Fail halfway"];

export type Message = UIMessage<{ closeReason?: keyof typeof endings }>;

export function Conversation({ chat, onAnswer }: { chat: Chat<Message>; onAnswer: () => void }) {
  // Only a chat from the URL resumes. Resuming a new one could reset the status of its first question to "ready".
  const [resume] = useState(location.hash !== "");
  const { messages, sendMessage, stop, resumeStream, status, error } = useChat({ chat, resume });
  const isBusy = status === "submitted" || status === "streaming";
  useEffect(() => {
    if (status === "streaming" || status === "ready") onAnswer();
  }, [status, onAnswer]);

  function ask(text: string) {
    if (chat.status === "submitted" || chat.status === "streaming") return;
    history.replaceState(null, "", `#${chat.id}`);
    void sendMessage({ text });
  }

  function stateOf(answer: Message): keyof typeof labels {
    if (answer.metadata?.closeReason) return answer.metadata.closeReason;
    if (isBusy && answer === messages.at(-1)) return "writing";
    return answer.parts.some((part) => part.type === "text" && part.state === "streaming") ? "interrupted" : "done";
  }

  return (
    <main>
      <div className="scroller">
        <div role="log">
          {messages.map((message) => (
            <article key={message.id} className={message.role}>
              <p>{message.parts.map((part) => (part.type === "text" ? part.text : "")).join("")}</p>
              {message.role === "assistant" && (
                <span className={`badge ${stateOf(message)}`}>{labels[stateOf(message)]}</span>
              )}
            </article>
          ))}
          {error && <p role="alert">{error.message}</p>}
          {error && "reason" in error && error.reason === "unavailable" && (
            <button
              type="button"
              onClick={() => (messages.at(-1)?.role === "user" ? sendMessage() : location.reload())}
            >
              Try again
            </button>
          )}
        </div>
      </div>
      <div className="suggestions">
        {suggestions.map((text) => (
          <button key={text} type="button" disabled={isBusy} onClick={() => ask(text)}>
            {text}
          </button>
        ))}
      </div>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (isBusy) return;
          ask(String(new FormData(event.currentTarget).get("question")));
          event.currentTarget.reset();
        }}
      >
        <input name="question" aria-label="Question" placeholder="Ask something" autoComplete="off" required />
        {isBusy ? (
          // stop() also ends this tab's reading. Resuming gets the last words, and how the answer ended.
          <button key="stop" type="button" className="stop" onClick={() => stop().then(() => resumeStream())}>
            Stop
          </button>
        ) : (
          <button type="submit">Send</button>
        )}
      </form>
    </main>
  );
}
