/** A mock in place of a language model. It recites a script, which the first word of the question selects. */
import type { LanguageModel } from "ai";

type Model = Extract<LanguageModel, { specificationVersion: "v4" }>;

const wordMs = 120;
/** More than three of the backend's writer timeouts. */
const thinkingMs = 16_000;

/** Each step is a word, a pause in milliseconds, or a failure. */
function scriptFor(question: string): (string | number | Error)[] {
  const words = (text: string) => text.split(/(?<= )/).flatMap((word) => [wordMs, word]);
  const length = Number(/ to (\d{1,4})/.exec(question)?.[1] ?? 5_000);
  if (/^count/i.test(question)) return words(Array.from({ length }, (_, at) => at + 1).join(" "));
  if (/^think/i.test(question)) return [...words("Let me think. "), thinkingMs, ...words("A slow model is not dead.")];
  if (/^fail/i.test(question)) return [...words("This will not end "), wordMs, new Error("The mock model failed.")];
  return words(
    "Each word of this answer is on two disks before you see it. Reload the page, open a second tab or kill a node: " +
      "the answer continues, and no word is lost or repeated. Stop it from any tab, and the model stops too.",
  );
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
    const parts = prompt.findLast((message) => message.role === "user")?.content;
    const question = parts?.findLast((part) => part.type === "text")?.text ?? "";
    const reportAbort = () => console.log(`The mock model was aborted: ${JSON.stringify(question)}`);
    const stream = new ReadableStream({
      async start(output) {
        abortSignal?.addEventListener("abort", reportAbort);
        try {
          output.enqueue({ type: "text-start", id: "text" });
          for (const step of scriptFor(question)) {
            abortSignal?.throwIfAborted();
            if (typeof step === "number") await new Promise((resolve) => setTimeout(resolve, step));
            else if (typeof step === "string") output.enqueue({ type: "text-delta", id: "text", delta: step });
            else throw step;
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
