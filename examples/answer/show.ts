// show.ts
import { type PageClient, RequestError, text } from "tailrace/client/page";

const silenceMaxMs = 10_000;

/** Shows an answer as it grows. After a reload, it reads only the words that the tab hasn't seen. */
export async function showAnswer(tailrace: PageClient, id: string, prefix = "answers/"): Promise<void> {
  const seen: { words: string; position?: string } = JSON.parse(sessionStorage.getItem(id) ?? '{"words":""}');
  const words = new Text(seen.words);
  const notice = document.createElement("p");
  document.body.replaceChildren(words, notice);
  const warn = () => notice.replaceChildren("No new words. The writer may have stopped.");
  let silence = setTimeout(warn, silenceMaxMs);

  const answer = tailrace.stream(prefix + id, { codec: text });
  const from = seen.position === undefined ? "earliest" : { position: seen.position };
  try {
    for await (const { value, position } of answer.read({ from, follow: true, whenHidden: "pause" })) {
      words.appendData(value);
      sessionStorage.setItem(id, JSON.stringify({ words: words.data, position }));
      notice.textContent = "";
      clearTimeout(silence);
      silence = setTimeout(warn, silenceMaxMs);
    }
    notice.remove();
    document.title = "Complete";
  } catch (error) {
    const isGone = error instanceof RequestError && error.reason === "STREAM_NOT_FOUND";
    notice.textContent = isGone ? "This answer has expired." : String(error);
  }
  clearTimeout(silence);
}
