/**
 * The rules for open tool calls. The SDK runs each approved call that has no output, and rejects a prompt with any
 * other open call. So an approval reaches the model in one turn only, and a question leaves no call open.
 * @module
 */
import { type DynamicToolUIPart, isToolUIPart, type ToolUIPart, type UIMessage, type UIMessageChunk } from "ai";
import { isObject } from "./values.ts";

export type Call = ToolUIPart | DynamicToolUIPart;

const errorText = "The tool call was interrupted. Its outcome is unknown.";
const reason = "The user did not respond.";

export function callsOf(message: UIMessage | undefined): Call[] {
  return message?.parts.filter(isToolUIPart) ?? [];
}

/** Returns the same message if it has no open call. */
export function withCallsClosed(message: UIMessage): UIMessage {
  if (!callsOf(message).some(isOpen)) return message;
  return { ...message, parts: message.parts.map((part) => (isToolUIPart(part) && isOpen(part) ? closed(part) : part)) };
}

/**
 * The chunks that a continuation adds to the stored message. Names and inputs never come from the page.
 * @param options.isDone Whether the last answer has ended normally. Otherwise an open call may be the backend's own.
 */
export function resultsFor(
  stored: UIMessage,
  sent: UIMessage,
  { isDone, isTrusted }: { readonly isDone: boolean; readonly isTrusted: boolean },
): UIMessageChunk[] {
  const sameCall = sameCalls(stored, sent);
  const resultsOf = (call: Call): UIMessageChunk[] => {
    const theirs = sameCall(call);
    const output = theirs && !call.providerExecuted && (isDone || isTrusted) ? outputOf(theirs) : [];
    if (call.state === "approval-requested") {
      const { approved, reason } = theirs?.approval ?? {};
      if (typeof approved !== "boolean") return isTrusted && output.length > 0 ? [decision(call, true), ...output] : [];
      return [decision(call, approved, reason), ...(isTrusted && approved ? output : [])];
    }
    if (output.length > 0 && call.approval?.approved !== false) return output;
    return call.approval || !isDone ? outputOf(closed(call), { mayDeny: true }) : [];
  };
  return callsOf(stored).filter(isOpen).flatMap(resultsOf);
}

/** The stored message, with the decisions and outputs that a tab has not sent yet. */
export function withUnsent(stored: UIMessage, shown: UIMessage | undefined): UIMessage {
  const sameCall = sameCalls(stored, shown);
  const parts = stored.parts.map((part) => {
    if (!isToolUIPart(part) || !isOpen(part)) return part;
    const theirs = sameCall(part);
    const isDecided = part.state === "approval-requested" && theirs?.state === "approval-responded";
    return theirs && (isDecided || outputOf(theirs).length > 0) ? theirs : part;
  });
  return { ...stored, parts };
}

/** The ids of the approvals in this state. */
export function approvalsIn(message: UIMessage | undefined, state: Call["state"]): string[] {
  return callsOf(message).flatMap((call) =>
    call.state === state && typeof call.approval?.id === "string" ? call.approval.id : [],
  );
}

/** A call whose input is incomplete is not open: the model never sees it. */
function isOpen(call: Call): boolean {
  if (call.state === "output-available") return call.preliminary === true;
  return call.state === "input-available" || call.state === "approval-requested" || call.state === "approval-responded";
}

function closed(call: Call): Call {
  const { approval } = call;
  if (!isObject(approval) || approval.approved) {
    const { output: _, preliminary: __, ...rest } = Object(call);
    return { ...rest, state: "output-error", errorText };
  }
  const denial = approval.approved === false ? approval : { ...approval, approved: false, reason };
  return { ...call, state: "output-denied", approval: denial } as Call;
}

/** Returns a function that finds the page's version of a stored call. Some models use the same call id in each step. */
function sameCalls(stored: UIMessage, sent: UIMessage | undefined): (call: Call) => Call | undefined {
  const ids = new Set(callsOf(stored).map(({ toolCallId }) => toolCallId));
  const byId = new Map<string, Call>();
  for (const call of callsOf(sent)) if (ids.has(call.toolCallId)) byId.set(call.toolCallId, call);
  return ({ toolCallId, approval }) => {
    const call = byId.get(toolCallId);
    return isObject(call?.approval) && (call.approval.id ?? undefined) !== approval?.id ? undefined : call;
  };
}

function decision({ approval }: { approval: { id: string } }, approved: boolean, reason?: unknown): UIMessageChunk {
  const approvalId = approval.id;
  return { type: "tool-approval-response", approvalId, approved, ...(typeof reason === "string" && { reason }) };
}

function outputOf(call: Call, { mayDeny = false } = {}): UIMessageChunk[] {
  const { toolCallId } = call;
  if (call.state === "output-error") {
    const errorText = typeof call.errorText === "string" ? call.errorText : "The tool has failed.";
    return [{ type: "tool-output-error", toolCallId, errorText }];
  }
  if (call.state === "output-denied" && mayDeny) return [{ type: "tool-output-denied", toolCallId }];
  if (call.state !== "output-available" || call.preliminary === true) return [];
  return [{ type: "tool-output-available", toolCallId, output: call.output }];
}
