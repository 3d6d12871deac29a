import assert from "node:assert/strict";
import { test } from "node:test";
import { Token } from "./token.ts";

test("if the token function fails, the old token is used until it expires or is rejected", async () => {
  const { now } = Date;
  let nowMs = now();
  Date.now = () => nowMs;
  try {
    const jwtOf = (lifetimeMs: number) => `.${btoa(JSON.stringify({ exp: (nowMs + lifetimeMs) / 1_000 }))}.`;
    let asked = 0;
    let next: string | undefined = jwtOf(100_000);
    const token = new Token(() => {
      asked += 1;
      return next ?? assert.fail("no token");
    });
    const first = await token.forCall();
    next = undefined;
    nowMs += 90_000;
    assert.deepEqual([await token.forCall(), await token.forCall(), asked], [first, first, 2]);
    nowMs += 1_000;
    assert.deepEqual([await token.forCall(), asked], [first, 3]);
    nowMs += 9_000;
    await assert.rejects(token.forCall(), /no token/);
    next = jwtOf(100_000);
    token.reject(await token.forCall());
    next = undefined;
    await assert.rejects(token.forCall(), /no token/);
  } finally {
    Date.now = now;
  }
});

test("if the token function hangs, the old token is used, and the function is called again later", async () => {
  const { now } = Date;
  let nowMs = now();
  Date.now = () => nowMs;
  try {
    const first = `.${btoa(JSON.stringify({ exp: (nowMs + 100_000) / 1_000 }))}.`;
    const answers = [first, new Promise<string>(() => {}), "new"];
    const token = new Token(() => answers.shift() ?? assert.fail("asked too often"));
    assert.equal(await token.forCall(), first);
    nowMs += 90_000;
    assert.deepEqual([await token.forCall(), await token.forCall()], [first, first]);
    nowMs += 61_000;
    assert.equal(await token.forCall(), "new");
  } finally {
    Date.now = now;
  }
});
