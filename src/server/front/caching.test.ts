import assert from "node:assert/strict";
import { test } from "node:test";
import { builtInSettings } from "../../stream/settings.ts";
import type { ApiContext } from "../service/context.ts";
import type { ReadOutput } from "../service/operations/read.ts";
import { cacheControl } from "./caching.ts";

test("a cache keeps a response until the expiry by the agreed time, although the node's clock is slow", () => {
  const agreedMicros = 1_800_000_000e6;
  const clock = { nowMicros: () => agreedMicros - 86_400e6 };
  const api = { callers: { isOpen: true }, clock, agreedMicros: () => agreedMicros } as ApiContext;
  const response = { isImmutable: true, keeping: { ...builtInSettings, expiresAt: agreedMicros + 60e6 } };
  const header = cacheControl(api, response as unknown as ReadOutput, { stream: "s", streamId: 1 });
  assert.equal(header, "public, max-age=60, immutable");
});
