import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextIteration } from "node:timers/promises";
import { ArchiveError } from "./archive-error.ts";
import { CredentialCache, keyPairIn } from "./credentials.ts";

const minuteMs = 60_000;

/** A source whose keys are named after the load that returned them. */
function scene(lifetimeMs: number | undefined) {
  const state = { nowMs: 0, loads: 0, mode: "up" as "up" | "down" | "silent", notices: [] as string[] };
  const load = async () => {
    const accessKeyId = `key ${++state.loads}`;
    if (state.mode === "down") throw new ArchiveError({ why: "The source is down" });
    if (state.mode === "silent") await new Promise(() => {});
    return { accessKeyId, secretAccessKey: "s", ...(lifetimeMs && { expiration: new Date(state.nowMs + lifetimeMs) }) };
  };
  const notify = (message: string) => state.notices.push(message);
  const cache = new CredentialCache({ name: "the source", load }, notify, () => state.nowMs);
  const keyAt = async (minute: number) => {
    state.nowMs = minute * minuteMs;
    const { accessKeyId } = await cache.get();
    await nextIteration();
    return accessKeyId;
  };
  return { state, cache, keyAt };
}

test("credentials are refreshed in the background before they expire", async () => {
  const { keyAt } = scene(60 * minuteMs);
  assert.deepEqual(await Promise.all([keyAt(0), keyAt(0)]), ["key 1", "key 1"]);
  assert.deepEqual([await keyAt(55), await keyAt(55)], ["key 1", "key 1"]);
  assert.deepEqual([await keyAt(57), await keyAt(57)], ["key 1", "key 2"]);
  assert.equal(await keyAt(500), "key 3");
});

test("a failed refresh keeps the old credentials while they are valid, and is retried later", async () => {
  const { state, keyAt } = scene(60 * minuteMs);
  await keyAt(0);
  state.mode = "down";
  assert.deepEqual([await keyAt(57), await keyAt(57), state.loads], ["key 1", "key 1", 2]);
  await assert.rejects(keyAt(61), /The source is down/);
  await assert.rejects(keyAt(61), /The source is down/);
  assert.deepEqual([state.loads, state.notices], [3, ["The source is down. The old ones still work."]]);
  state.mode = "up";
  assert.equal(await keyAt(62), "key 4");
});

test("credentials without an expiration are read again, and so are those that the server rejects", async () => {
  const { cache, keyAt } = scene(undefined);
  assert.deepEqual([await keyAt(0), await keyAt(6), await keyAt(6)], ["key 1", "key 1", "key 2"]);
  cache.forget(await cache.get());
  assert.equal(await keyAt(7), "key 3");
});

test("closing ends the wait for a silent source", async () => {
  const { state, cache, keyAt } = scene(undefined);
  state.mode = "silent";
  const waiting = keyAt(0);
  cache.close();
  await assert.rejects(waiting, /Cannot get credentials from the source: the store is closed/);
});

test("half a key pair is an error, and so is a token that no header can hold", () => {
  const rejects = (environment: NodeJS.ProcessEnv, message: RegExp) =>
    assert.throws(() => keyPairIn(environment, "s3://b"), { kind: "configuration", message });
  rejects({ AWS_ACCESS_KEY_ID: "key", AWS_SECRET_ACCESS_KEY: "" }, /AWS_SECRET_ACCESS_KEY is missing or empty/);
  rejects({ AWS_SECRET_ACCESS_KEY: "secret" }, /AWS_ACCESS_KEY_ID is missing or empty/);
  rejects(
    { AWS_ACCESS_KEY_ID: "key", AWS_SECRET_ACCESS_KEY: "secret", AWS_SESSION_TOKEN: "a\nb" },
    /one line of ASCII/,
  );
  assert.equal(keyPairIn({ AWS_ACCESS_KEY_ID: "", AWS_SECRET_ACCESS_KEY: " " }, "s3://b"), undefined);
});
