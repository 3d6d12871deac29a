import assert from "node:assert/strict";
import { test } from "node:test";
import { admitted } from "./admission.ts";

test("a large chat delays its own requests and other large chats, but no small one", async () => {
  const ended: string[] = [];
  const read = (chat: string, bytes: number) => admitted(chat, (hold) => hold(bytes).then(() => ended.push(chat)));
  const waiting = await admitted("first", async (hold) => {
    await hold(40 << 20);
    const waiting = [read("first", 1), read("large", 1 << 20)];
    await read("small", 10_000);
    assert.deepEqual(ended, ["small"]);
    return waiting;
  });
  await Promise.all(waiting);
  assert.deepEqual(ended.sort(), ["first", "large", "small"]);
});
