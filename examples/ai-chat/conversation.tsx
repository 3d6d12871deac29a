import { type Chat, useChat } from "@ai-sdk/react";
import { lastAssistantMessageIsCompleteWithApprovalResponses as isDecided } from "ai";
import { useEffect, useState } from "react";
import { type Message, MessageView } from "./message.tsx";

const suggestions = [
  "What if I reload?",
  "Count until I stop you",
  "Pay Bob $20",
  "Think for a long time",
  "Fail halfway",
];

export function Conversation({ chat, onAnswer }: { chat: Chat<Message>; onAnswer: (id?: string) => void }) {
  const { messages, sendMessage, addToolApprovalResponse, stop, status, error } = useChat({ chat });
  const [photo, setPhoto] = useState<File>();
  const isBusy = status === "submitted" || status === "streaming";
  // A question or decision that was rejected, or lost on its way, stays in the last message.
  const hasDraft = !isBusy && (messages.at(-1)?.role === "user" || isDecided({ messages }));
  const answerId = messages.findLast(({ role }) => role === "assistant")?.id;
  useEffect(() => onAnswer(answerId), [answerId, onAnswer]);

  function ask(text: string) {
    if (chat.status === "submitted" || chat.status === "streaming") return;
    history.replaceState(null, "", `#${chat.id}`);
    const attachments = new DataTransfer();
    if (photo) attachments.items.add(photo);
    void sendMessage({ text, files: attachments.files });
    setPhoto(undefined);
  }

  return (
    <>
      <div className="scroller">
        <div role="log">
          {messages.map((message) => (
            <MessageView
              key={message.id}
              message={message}
              isWriting={status === "streaming" ? message.id === answerId : isBusy && message === messages.at(-1)}
              onEdit={isBusy ? undefined : (text) => sendMessage({ text, messageId: message.id })}
              onDecide={!isBusy && message === messages.at(-1) ? addToolApprovalResponse : undefined}
            />
          ))}
          {error && <p role="alert">{error.message}</p>}
          {hasDraft && (
            <button type="button" onClick={() => sendMessage()}>
              Send again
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
        {photo ? (
          <button type="button" className="photo" title="Remove the photo" onClick={() => setPhoto(undefined)}>
            × {photo.name}
          </button>
        ) : (
          <label className="photo">
            Photo
            <input type="file" accept="image/*" onChange={(event) => setPhoto(event.target.files?.[0])} />
          </label>
        )}
        {isBusy ? (
          <button key="stop" type="button" className="primary stop" onClick={() => stop()}>
            Stop
          </button>
        ) : (
          <button type="submit" className="primary">
            Send
          </button>
        )}
      </form>
    </>
  );
}
