// show.ts
import { type PageClient, text } from "tailrace/client/page";

/** Shows an answer as it grows. After a reload, it reads only the words that the tab hasn't seen. */
export async function showAnswer(tailrace: PageClient, id: string): Promise<void> {
  const seen: { words: string; position?: string } = JSON.parse(sessionStorage.getItem(id) ?? '{"words":""}');
  document.body.textContent = seen.words;
  const answer = tailrace.stream(`answers/${id}`, { codec: text });
  const from = seen.position === undefined ? "earliest" : { position: seen.position };
  for await (const { value, position } of answer.read({ from, follow: true, ifMissing: "wait", whenHidden: "pause" })) {
    document.body.append(value);
    sessionStorage.setItem(id, JSON.stringify({ words: document.body.textContent, position }));
  }
  document.title = "Complete";
}
