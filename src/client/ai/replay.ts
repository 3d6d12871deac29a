import { getToolName, isToolUIPart, type UIMessage, type UIMessageChunk } from "ai";
import type { Call } from "./tool-calls.ts";

/** The chunks that rebuild a message. The SDK starts a resumed answer empty, even if it continues a message. */
export function* chunksOf(message: UIMessage): Generator<UIMessageChunk> {
  yield { type: "start", messageId: message.id, messageMetadata: message.metadata };
  // Newer SDKs keep fields of a step's last chunk in its first part.
  let stepEnd: UIMessageChunk[] = [];
  for (const [index, part] of message.parts.entries()) {
    if (isToolUIPart(part)) yield* chunksOfTool(part);
    else if (part.type === "step-start") {
      yield* [...stepEnd, { type: "start-step" } as const];
      stepEnd = [{ ...part, type: "finish-step" }];
    } else if (part.type === "text" || part.type === "reasoning") {
      const id = ("id" in part && part.id) || `replayed-${index}`;
      yield { ...part, type: `${part.type}-start`, id };
      yield { type: `${part.type}-delta`, id, delta: part.text };
      if (part.state !== "streaming") yield { ...part, type: `${part.type}-end`, id };
    } else yield part;
  }
  yield* stepEnd;
}

/** Chunks that show a call. With `tool-input-available`, the page would run the tool. */
export function withoutRunning(call: { toolCallId: string; toolName: string; input?: unknown }): UIMessageChunk[] {
  return [
    { ...call, type: "tool-input-start" },
    { type: "tool-input-delta", toolCallId: call.toolCallId, inputTextDelta: JSON.stringify(call.input) ?? "" },
  ];
}

function* chunksOfTool(part: Call): Generator<UIMessageChunk> {
  const { toolCallId, approval, callProviderMetadata: providerMetadata } = part;
  const call = { ...part, toolName: getToolName(part), dynamic: part.type === "dynamic-tool" };
  yield* withoutRunning({ ...call, ...(providerMetadata && { providerMetadata }) });
  if (approval) {
    const { id: approvalId, descriptor: approvalDescriptor, requestReason, reason: _, ...rest } = approval;
    const request = { ...rest, toolCallId, approvalId, approvalDescriptor };
    yield { ...request, type: "tool-approval-request", ...(requestReason && { reason: requestReason }) };
  }
  if (approval?.approved !== undefined) yield { ...approval, type: "tool-approval-response", approvalId: approval.id };
  const metadata = "resultProviderMetadata" in part && part.resultProviderMetadata;
  const result = { ...call, ...(metadata && { providerMetadata: metadata }) };
  if (part.state === "output-available") yield { ...result, type: "tool-output-available", output: part.output };
  if (part.state === "output-error") yield { ...result, type: "tool-output-error", errorText: part.errorText };
  if (part.state === "output-denied") yield { type: "tool-output-denied", toolCallId };
}
