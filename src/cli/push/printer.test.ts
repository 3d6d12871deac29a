import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { SubscriptionSchema, SubscriptionState } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { subscriptionText } from "./printer.ts";

test("a subscription that backs off after an uncounted 503 hints at --count-unavailable", () => {
  const stuck = { state: SubscriptionState.BACKING_OFF, lastError: { status: 503 } };
  const changes = [{}, { countUnavailable: true }, { lastError: { status: 429 } }, { state: SubscriptionState.ACTIVE }];
  const texts = changes.map((change) => subscriptionText(create(SubscriptionSchema, { ...stuck, ...change })));
  assert.deepEqual(
    texts.map((text) => text.includes("--count-unavailable")),
    [true, false, false, false],
  );
});
