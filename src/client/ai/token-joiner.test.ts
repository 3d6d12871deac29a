import assert from "node:assert/strict";
import { test } from "node:test";
import type { UIMessageChunk } from "ai";
import { TokenJoiner } from "./token-joiner.ts";

const delta = (text: string, id = "t") => ({ type: "text-delta", id, delta: text }) as const;

function answerOf(chunks: readonly UIMessageChunk[]) {
  const written: UIMessageChunk[] = [];
  let onWrite = () => {};
  const joiner = new TokenJoiner(async (chunk) => {
    written.push(chunk);
    onWrite();
  });
  for (const chunk of chunks) void joiner.add(chunk);
  const nextWrite = new Promise<void>((resolve) => {
    onWrite = resolve;
  });
  return { written, nextWrite };
}

test("the first token goes at once, and the next ones of all answers go joined at one tick", async () => {
  const answers = ["abc", "xyz"].map((text) => answerOf([...text].map((token) => delta(token))));
  const written = () => answers.map((answer) => answer.written);
  assert.deepEqual(written(), [[delta("a")], [delta("x")]]);
  await answers[0]?.nextWrite;
  assert.deepEqual(written(), [
    [delta("a"), delta("bc")],
    [delta("x"), delta("yz")],
  ]);
});

test("any other chunk goes at once, after the waiting tokens", () => {
  const others: UIMessageChunk[] = [
    { type: "text-end", id: "t" },
    { type: "reasoning-delta", id: "t", delta: "r" },
  ];
  for (const other of others) {
    assert.deepEqual(answerOf([delta("a"), delta("b"), delta("c"), other]).written, [delta("a"), delta("bc"), other]);
  }
});

test("tokens of other parts, or with other metadata, wait too, but stay apart", async () => {
  const signed = (text: string) => ({ ...delta(text), providerMetadata: { provider: { item: "i" } } });
  const { written, nextWrite } = answerOf([delta("a"), delta("b", "other"), delta("c"), signed("d"), signed("e")]);
  assert.deepEqual(written, [delta("a")]);
  await nextWrite;
  assert.deepEqual(written, [delta("a"), delta("b", "other"), delta("c"), signed("de")]);
});

test("a long text doesn't wait for the tick", () => {
  const long = "x".repeat(10_000);
  assert.deepEqual(answerOf([delta("a"), delta(long), delta(long)]).written, [delta("a"), delta(long + long)]);
});
