/** A mock in place of a language model. It recites a script, which the first word of the question selects. */
import type { LanguageModel } from "ai";

type Model = Extract<LanguageModel, { specificationVersion: "v4" }>;
type Prompt = Parameters<Model["doStream"]>[0]["prompt"];

const wordMs = 120;
/** More than three of the backend's writer timeouts. */
const thinkingMs = 16_000;

/** Each step is a word, a pause in milliseconds, a failure, or a call of the tool `pay`. */
function scriptFor(question: string, prompt: Prompt): (string | number | Error | { to: string; dollars: number })[] {
  const words = (text: string) => text.split(/(?<= )/).flatMap((word) => [wordMs, word]);
  const last = prompt.at(-1);
  if (last?.role === "tool") {
    const isPaid = last.content.some((part) => part.type === "tool-result" && part.output.type === "text");
    return words(isPaid ? "The money is on its way." : "I have not paid.");
  }
  if (last?.role === "user" && last.content.some((part) => part.type === "file")) return words("What a nice photo.");
  const [, to, dollars] = /^pay (.+) \$(\d+)/i.exec(question) ?? [];
  if (to) return [{ to, dollars: Number(dollars) }];
  if (/^recall/i.test(question)) return [`You said: ${questionsIn(prompt).slice(0, -1).join(", ")}`];
  const length = Number(/ to (\d{1,4})/.exec(question)?.[1] ?? 5_000);
  if (/^count/i.test(question)) return words(Array.from({ length }, (_, at) => at + 1).join(" "));
  if (/^think/i.test(question)) return [...words("Let me think. "), thinkingMs, ...words("A slow model is not dead.")];
  if (/^fail/i.test(question)) return [...words("This will not end "), wordMs, new Error("The mock model failed.")];
  return words(
    "Each word of this answer is on two disks before you see it. Reload the page, open a second tab or kill a node: " +
      "the answer continues, and no word is lost or repeated. Stop it from any tab, and the model stops too.",
  );
}

function questionsIn(prompt: Prompt): string[] {
  const parts = prompt.flatMap((message) => (message.role === "user" ? message.content : []));
  return parts.flatMap((part) => (part.type === "text" ? part.text : []));
}

const usage = {
  inputTokens: { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 0, text: 0, reasoning: 0 },
};

export const mockModel: Model = {
  specificationVersion: "v4",
  provider: "mock",
  modelId: "Mock model: scripted answers",
  supportedUrls: {},
  doGenerate: () => Promise.reject(new Error("The mock model only streams. Call streamText().")),
  async doStream({ prompt, abortSignal }) {
    const question = questionsIn(prompt).at(-1) ?? "";
    const call = { type: "tool-call", toolCallId: crypto.randomUUID(), toolName: "pay" };
    const reportAbort = () => console.log(`The mock model was aborted: ${JSON.stringify(question)}`);
    const stream = new ReadableStream({
      async start(output) {
        abortSignal?.addEventListener("abort", reportAbort);
        try {
          output.enqueue({ type: "text-start", id: "text" });
          for (const step of scriptFor(question, prompt)) {
            abortSignal?.throwIfAborted();
            if (typeof step === "number") await new Promise((resolve) => setTimeout(resolve, step));
            else if (typeof step === "string") output.enqueue({ type: "text-delta", id: "text", delta: step });
            else if (step instanceof Error) throw step;
            else output.enqueue({ ...call, input: JSON.stringify(step) });
          }
          output.enqueue({ type: "text-end", id: "text" });
          output.enqueue({ type: "finish", finishReason: { unified: "stop", raw: "stop" }, usage });
          output.close();
        } finally {
          abortSignal?.removeEventListener("abort", reportAbort);
        }
      },
    });
    return { stream };
  },
};
