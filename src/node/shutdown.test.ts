import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { systemClock } from "../host/clock.ts";
import { DisposalStack, failedStartLimits } from "./shutdown.ts";

describe("DisposalStack", () => {
  test("runs step by step, last in first out within a step, and only once", async () => {
    const stack = new DisposalStack(systemClock);
    const closed: string[] = [];
    const close = (name: string) => async () => {
      await Promise.resolve();
      closed.push(name);
    };
    stack.defer("calls", close("API port"));
    stack.defer("peers", close("peer port"));
    stack.defer("storage", () => void closed.push("folder"));
    stack.defer("peers", close("driver"));
    await stack.dispose(failedStartLimits(systemClock));
    await stack.dispose(failedStartLimits(systemClock));
    assert.deepEqual(closed, ["API port", "driver", "peer port", "folder"]);
  });

  test("goes on after an error, and throws the first one", async () => {
    const stack = new DisposalStack(systemClock);
    const closed: string[] = [];
    stack.defer("calls", () => Promise.reject(new Error("first")));
    stack.defer("auditLog", () => assert.fail("second"));
    stack.defer("storage", () => void closed.push("folder"));
    await assert.rejects(stack.dispose(failedStartLimits(systemClock)), /first/);
    assert.deepEqual(closed, ["folder"]);
  });
});
