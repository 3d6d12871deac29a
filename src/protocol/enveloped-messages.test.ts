import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "../../test/support/properties.ts";
import { EnvelopedMessages } from "./enveloped-messages.ts";
import { enveloped } from "./framing.ts";

const maxBytes = 300;
const message = fc.uint8Array({ maxLength: maxBytes });

/** Splits the bytes into chunks of the given sizes, over and over. */
async function* cut(bytes: Uint8Array, sizes: readonly number[]) {
  for (let at = 0, i = 0; at < bytes.length; i++) {
    const end = at + (sizes[i % sizes.length] ?? 1);
    yield bytes.subarray(at, end);
    at = end;
  }
}

async function messagesIn(bytes: Uint8Array, sizes: readonly number[]) {
  const found = [];
  for await (const each of new EnvelopedMessages(cut(bytes, sizes), maxBytes)) found.push([...each]);
  return found;
}

test("messages are found regardless of chunk boundaries", async () => {
  const sizes = fc.array(fc.integer({ min: 1, max: 400 }), { minLength: 1 });
  await fc.assert(
    fc.property(fc.array(message), sizes, async (messages, chunkSizes) => {
      const bytes = Buffer.concat(messages.map(enveloped));
      assert.deepEqual(
        await messagesIn(bytes, chunkSizes),
        messages.map((each) => [...each]),
      );
    }),
  );
});

test("a truncated, compressed or oversized message fails after the earlier ones are returned", async () => {
  const good = enveloped(new Uint8Array(3));
  const read = async (last: Uint8Array) => {
    const messages = new EnvelopedMessages(cut(Buffer.concat([good, last]), [4]), maxBytes);
    assert.equal((await messages.next()).value?.length, 3);
    await messages.next();
  };
  await assert.rejects(read(good.subarray(0, 7)), /truncated/);
  await assert.rejects(read(good.subarray(0, 2)), /truncated/);
  await assert.rejects(read(Uint8Array.of(1, 0, 0, 0, 0)), /marked as compressed/);
  await assert.rejects(read(enveloped(new Uint8Array(maxBytes + 1))), /request_max_bytes/);
});
