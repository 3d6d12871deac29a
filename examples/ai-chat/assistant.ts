import { convertToModelMessages, jsonSchema, streamText, tool, toUIMessageStream, type UIMessage } from "ai";
import { mockModel } from "./mock-model.ts";

export const model = mockModel; // Swap this line for a real model.

export const tools = {
  pay: tool({
    description: "Sends money to a person.",
    inputSchema: jsonSchema<{ to: string; dollars: number }>({
      type: "object",
      properties: { to: { type: "string" }, dollars: { type: "number" } },
      required: ["to", "dollars"],
      additionalProperties: false,
    }),
    execute({ to, dollars }) {
      console.log(`The mock bank paid $${dollars} to ${to}.`);
      return "paid";
    },
  }),
};

export async function answer({ messages, signal }: { messages: UIMessage[]; signal: AbortSignal }) {
  const prompt = await convertToModelMessages(messages);
  const { stream } = streamText({ model, prompt, tools, toolApproval: { pay: "user-approval" }, abortSignal: signal });
  return toUIMessageStream({ stream });
}
