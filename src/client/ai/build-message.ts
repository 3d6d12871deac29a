/**
 * Builds an assistant's message from the answers of its steps.
 * @module
 */
import { createUIMessageStream, type UIMessage, type UIMessageChunk } from "ai";
import type { Answer } from "./entries.ts";
import { copyOf, isObject } from "./values.ts";

type Pace = () => Promise<void> | undefined;

/** @param first The message that the steps continue. */
export async function messageOf(
  first: UIMessage | undefined,
  steps: readonly Answer[],
  pace: Pace,
): Promise<UIMessage | undefined> {
  const lists = steps.map(({ chunks }) => chunks);
  const message = await build(first, lists.flat(), pace).catch(async () => {
    let built = first;
    for (const chunks of lists) built = await buildValid(built, chunks, pace);
    return built;
  });
  if (message === undefined || !isObject(message.metadata ?? {})) return message;
  const { closeReason: earlier, ...metadata } = Object(message.metadata);
  const closeReason = steps.at(-1)?.closeReason;
  if (closeReason !== "done") return { ...message, metadata: { ...metadata, closeReason } };
  return earlier ? { ...message, metadata: Object.keys(metadata).length > 0 ? metadata : undefined } : message;
}

/** Builds up to the first chunk that the SDK rejects, as a tab did. One bad answer must not break a chat for ever. */
async function buildValid(first: UIMessage | undefined, chunks: Answer["chunks"], pace: Pace) {
  let message = first;
  for (let valid = 0, invalid = chunks.length + 1, end = chunks.length; end > valid; end = (valid + invalid) >> 1) {
    const built = await build(first, chunks.slice(0, end), pace).catch(() => undefined);
    if (built) [message, valid] = [built, end];
    else invalid = end;
  }
  return message;
}

/** The SDK builds the message, so that the chunks of newer versions work. `readUIMessageStream` would be quadratic. */
async function build(first: UIMessage | undefined, chunks: readonly UIMessageChunk[], pace: Pace) {
  if (chunks.length === 0) return first;
  let message = first;
  const reader = createUIMessageStream({
    originalMessages: first ? [first] : [],
    execute({ writer }) {
      for (const chunk of chunks) writer.write(copyOf(chunk));
    },
    onFinish({ responseMessage }) {
      message = responseMessage;
    },
  }).getReader();
  while (!(await reader.read()).done) await pace();
  return message;
}
