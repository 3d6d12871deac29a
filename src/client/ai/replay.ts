import {
  type DynamicToolUIPart,
  getToolName,
  isToolUIPart,
  type ToolUIPart,
  type UIMessage,
  type UIMessageChunk,
} from "ai";

/** The chunks that rebuild a message. The SDK starts a resumed answer empty, even if it continues a message. */
export function* chunksOf(message: UIMessage): Generator<UIMessageChunk> {
  yield { type: "start", messageId: message.id, messageMetadata: message.metadata };
  for (const [index, part] of message.parts.entries()) {
    if (isToolUIPart(part)) yield* chunksOfTool(part);
    else if (part.type === "step-start") yield { type: "start-step" };
    else if (part.type === "text" || part.type === "reasoning") {
      const id = ("id" in part && part.id) || `replayed-${index}`;
      yield { type: `${part.type}-start`, id };
      yield { type: `${part.type}-delta`, id, delta: part.text };
      yield { ...part, type: `${part.type}-end`, id };
    } else yield part;
  }
}

function* chunksOfTool(part: ToolUIPart | DynamicToolUIPart): Generator<UIMessageChunk> {
  const { toolCallId, approval, callProviderMetadata: providerMetadata } = part;
  const call = { ...part, toolName: getToolName(part), dynamic: part.type === "dynamic-tool" };
  // With `tool-input-available`, the page would run the tool again.
  yield { ...call, type: "tool-input-start", ...(providerMetadata && { providerMetadata }) };
  yield { type: "tool-input-delta", toolCallId, inputTextDelta: JSON.stringify(part.input) ?? "" };
  if (approval) {
    const { id: approvalId, descriptor: approvalDescriptor, requestReason, reason: _, ...rest } = approval;
    const request = { ...rest, toolCallId, approvalId, approvalDescriptor };
    yield { ...request, type: "tool-approval-request", ...(requestReason && { reason: requestReason }) };
  }
  if (approval?.approved !== undefined) yield { ...approval, type: "tool-approval-response", approvalId: approval.id };
  if (part.state === "output-available") yield { ...call, type: "tool-output-available", output: part.output };
  if (part.state === "output-error") yield { ...call, type: "tool-output-error", errorText: part.errorText };
  if (part.state === "output-denied") yield { type: "tool-output-denied", toolCallId };
}
