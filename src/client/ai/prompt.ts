import type { UIMessage } from "ai";

/**
 * The messages as the model gets them. An incomplete answer may end in an empty text, or in reasoning that leads to
 * nothing. Providers reject both, which would fail each later question.
 */
export function promptOf(messages: readonly UIMessage[]): UIMessage[] {
  return messages.map((message) => {
    const { role, metadata, parts } = message;
    if (role !== "assistant" || !Object(metadata).closeReason) return message;
    const last = parts.findLastIndex(isResult);
    return {
      ...message,
      parts: parts.filter(({ type }, at) => at <= last || (type !== "text" && type !== "reasoning")),
    };
  });
}

function isResult(part: UIMessage["parts"][number]): boolean {
  if ("toolCallId" in part) return part.state !== "input-streaming";
  return part.type === "text" ? part.text !== "" : part.type === "file";
}
