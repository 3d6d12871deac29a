import assert from "node:assert/strict";
import { test } from "node:test";
import { systemRandom } from "../host/random.ts";
import { TailraceError } from "../model/errors.ts";
import { redacted } from "../model/redact.ts";
import { formatSecret, newSecret, parseSecret } from "./secrets.ts";

const ofLength = (bytes: number) => formatSecret(new Uint8Array(bytes).fill(0xfb));

test("a secret of 24 to 64 bytes survives formatting and parsing", () => {
  for (const text of [formatSecret(newSecret(systemRandom)), ofLength(24), ofLength(64)]) {
    assert.equal(formatSecret(parseSecret(text)), text);
  }
});

const malformed = [
  ["no prefix", ofLength(32).slice(6), /doesn't start with whsec_/],
  ["too few bytes", ofLength(23), /it has 23 bytes, and must have 24 to 64/],
  ["too many bytes", ofLength(65), /it has 65 bytes/],
  ["the alphabet for URLs", ofLength(24).replaceAll("+", "-"), /not standard Base64/],
  ["no padding", ofLength(32).replace("=", ""), /not standard Base64/],
  ["a line break", `${ofLength(32)}\n`, /not standard Base64/],
] as const;
for (const [name, text, why] of malformed) {
  test(`a secret with ${name} is rejected without being quoted`, () => {
    assert.throws(
      () => parseSecret(text),
      (error) => error instanceof TailraceError && why.test(error.message) && !error.message.includes("v7"),
    );
  });
}

test("redaction hides a secret, but not a name that starts like one", () => {
  assert.equal(redacted(`"${ofLength(24)}" ${ofLength(32)} whsec_events`), '"whsec_…" whsec_… whsec_events');
});
