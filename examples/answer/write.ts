// write.ts
import { type Tailrace, text } from "tailrace/client";
import { stubModel } from "./stub-model.ts";

const dayMs = 24 * 60 * 60 * 1000;

/** Responds with the id of a new answer. `waitUntil` keeps a serverless function alive while it writes. */
export async function startAnswer(
  tailrace: Tailrace,
  waitUntil: (work: Promise<void>) => void,
  prefix = "answers/",
): Promise<Response> {
  const id = crypto.randomUUID();
  const answer = tailrace.stream(prefix + id, { codec: text, idleTtlMs: dayMs });
  await answer.create();
  waitUntil(stubModel().pipeTo(answer.writable()));
  return new Response(id);
}
