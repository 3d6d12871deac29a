import type { ChatAddToolApproveResponseFunction, InferUITools, ToolUIPart, UIDataTypes, UIMessage } from "ai";
import type { tools } from "./assistant.ts";

const endings = { done: "Done", stopped: "Stopped", failed: "Failed", abandoned: "Abandoned by the backend" };
const labels = { ...endings, writing: "Writing…", waiting: "Waiting for you", interrupted: "Interrupted" };

type Tools = InferUITools<typeof tools>;
export type Message = UIMessage<{ closeReason?: keyof typeof endings }, UIDataTypes, Tools>;
type Deciding = { onDecide: ChatAddToolApproveResponseFunction | undefined };
type Props = Deciding & { message: Message; isWriting: boolean; onEdit: ((text: string) => void) | undefined };

export function MessageView({ message, isWriting, onDecide, onEdit }: Props) {
  const state = message.metadata?.closeReason ?? (isWriting ? "writing" : stateOf(message));
  const photo = message.parts.find((part) => part.type === "file");
  const payments = message.parts.filter((part) => part.type === "tool-pay");
  const text = message.parts.map((part) => (part.type === "text" ? part.text : "")).join("");
  // An answer can end before its first word.
  const isEmpty = message.metadata?.closeReason !== undefined && text === "" && payments.length === 0;
  // A photo that the model rejects would fail every later question, so an edit drops it.
  function edit() {
    const edited = prompt(`Ask again from here${photo ? ", without the photo" : ""}`, text);
    if (edited) onEdit?.(edited);
  }
  return (
    <article className={message.role}>
      {photo && <img src={photo.url} alt={photo.filename} />}
      {payments.map((call) => (
        <Payment key={call.toolCallId} call={call} onDecide={onDecide} />
      ))}
      <p>{isEmpty ? <em>No answer</em> : text}</p>
      {message.role === "user" && (
        <button type="button" disabled={!onEdit} onClick={edit}>
          Edit
        </button>
      )}
      {message.role === "assistant" && <span className={`badge ${state}`}>{labels[state]}</span>}
    </article>
  );
}

function stateOf({ parts }: Message): keyof typeof labels {
  if (parts.some((part) => part.type === "tool-pay" && part.state.startsWith("approval-"))) return "waiting";
  return parts.some((part) => part.type === "text" && part.state === "streaming") ? "interrupted" : "done";
}

function Payment({ call, onDecide }: { call: ToolUIPart<Tools> } & Deciding) {
  const decision = call.approval?.approved === false ? "Denied" : call.approval?.approved && "Approved";
  return (
    <div className="payment">
      <strong>
        Pay ${call.input?.dollars} to {call.input?.to}
      </strong>
      {call.state === "approval-requested" && onDecide ? (
        <>
          <button type="button" onClick={() => onDecide({ id: call.approval.id, approved: false })}>
            Deny
          </button>
          <button type="button" className="primary" onClick={() => onDecide({ id: call.approval.id, approved: true })}>
            Approve
          </button>
        </>
      ) : (
        <output>{call.state === "output-available" ? "Paid" : (call.errorText ?? decision)}</output>
      )}
    </div>
  );
}
