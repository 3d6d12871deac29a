import assert from "node:assert/strict";
import { test } from "node:test";
import { isThrowawayId } from "../../model/throwaway-id.ts";
import { takeProducer } from "./producer-pool.ts";

test("new producers have different ids, which are marked as throwaway", () => {
  const ids = [takeProducer("marked", undefined).id, takeProducer("marked", undefined).id];
  assert.notDeepEqual(ids[0], ids[1]);
  assert.ok(ids.every(isThrowawayId));
});
