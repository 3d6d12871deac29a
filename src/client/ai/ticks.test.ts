import assert from "node:assert/strict";
import { test } from "node:test";
import type { UIMessageChunk } from "ai";
import { TokenJoiner } from "./ticks.ts";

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
    delta("d", "another part"),
    { ...delta("d"), providerMetadata: { provider: { signature: "s" } } },
  ];
  for (const other of others) {
    assert.deepEqual(answerOf([delta("a"), delta("b"), delta("c"), other]).written, [delta("a"), delta("bc"), other]);
  }
});

test("a long text doesn't wait for the tick", () => {
  const long = "x".repeat(10_000);
  assert.deepEqual(answerOf([delta("a"), delta(long), delta(long)]).written, [delta("a"), delta(long + long)]);
});
