import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { SilenceError } from "../../client/common/errors.ts";
import { AppendError } from "../../client/index.ts";
import { partialAppendError, Tally } from "./report.ts";

describe("an append that times out", () => {
  const messageAfter = (acknowledged: number) =>
    partialAppendError(new AppendError(new SilenceError(60_000), acknowledged, 1), undefined, new Tally("s", false))
      .message;

  test("suggests a buffering proxy if no batch was ever acknowledged", () => {
    assert.match(messageAfter(0), /grpc_pass instead of proxy_pass/);
  });

  test("doesn't suggest it once a batch was acknowledged", () => {
    assert.doesNotMatch(messageAfter(1), /proxy/);
  });
});
