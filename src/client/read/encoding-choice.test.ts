import assert from "node:assert/strict";
import { test } from "node:test";
import { EncodingChoice } from "./encoding-choice.ts";

/** The numbers of the uncompressed ones among 200 responses of 1 MiB. A compressed one takes 10 ms. */
function uncompressedOf(msOf: (response: number) => number): number[] {
  const choice = new EncodingChoice();
  return [...Array(200).keys()].filter((response) => {
    const isPlain = "accept-encoding" in choice.headers;
    choice.received(1 << 20, isPlain ? msOf(response) : 10);
    return isPlain;
  });
}

test("on a fast link, only the start of a long read is compressed", () => {
  assert.deepEqual(
    uncompressedOf(() => 1),
    [...Array(200).keys()].slice(32),
  );
});

test("if uncompressed responses aren't faster, trials become rarer", () => {
  for (const ms of [9, 100])
    assert.deepEqual(
      uncompressedOf(() => ms),
      [32, 33, 98, 99],
    );
});

test("compression resumes when the link slows down", () => {
  assert.deepEqual(
    uncompressedOf((response) => (response < 35 ? 1 : 100)),
    [32, 33, 34, 35, 100, 101],
  );
});
