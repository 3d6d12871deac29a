/** Uses the client with the globals of React Native. Its argument is a node's URL. */
import assert from "node:assert/strict";
import "./react-native-globals.ts";

const { Code } = await import("@connectrpc/connect");
const { atOffset, connect, offlineOutbox, text } = await import("../../../src/client/index.ts");
const { progressListeners, Watchdog } = await import("../../../src/client/common/retry.ts");
const { SilenceError } = await import("../../../src/client/common/errors.ts");

const [url = ""] = process.argv.slice(2);
const tailrace = connect(url);
const { log, streams } = tailrace.services;
const notes = tailrace.stream("notes", { codec: text });
await streams.createStream({ name: "notes" });
await notes.append("a");

const following = new AbortController();
for await (const { value } of notes.read({ follow: true, signal: following.signal })) {
  if (value === "a") await notes.append("b");
  else following.abort();
}

const working = new AbortController();
await notes.work(
  "group",
  ({ signal }) => {
    signal.throwIfAborted();
    working.abort();
  },
  { signal: working.signal },
);

const answer = tailrace.stream("answer", { codec: text });
const writer = answer.writable().getWriter();
await writer.write("x".repeat(1_000_000));
await writer.close();
for await (const value of answer.readable()) assert.ok(value);

// The reason of an abort tells a deadline and a silent connection from a cancellation.
const longPoll = { stream: "notes", start: { at: atOffset(2) }, waitMs: 20_000 };
await assert.rejects(log.read(longPoll, { signal: AbortSignal.timeout(1) }), { code: Code.DeadlineExceeded });
const { signal } = new Watchdog(new AbortController().signal, 1);
await assert.rejects(log.read(longPoll, { signal }), (error: Error) => error.cause instanceof SilenceError);

// The parts of a large message show that a slow connection is alive.
let parts = 0;
const onHeader = (header: Headers) => progressListeners.set(header, () => parts++);
for await (const _ of log.tail({ streams: [{ stream: "answer", start: { at: atOffset(0) } }] }, { onHeader }));
assert.ok(parts > 0);

await assert.rejects(notes.appendOnce([{ value: "c" }], { producer: "p", sequence: 0 }), /lacks crypto\.subtle/);
assert.throws(() => offlineOutbox(notes, { scope: "a" }), /lacks BroadcastChannel/);
await tailrace.close();

Reflect.deleteProperty(AbortSignal, "timeout");
Reflect.deleteProperty(crypto, "getRandomValues");
assert.throws(() => connect(url), /lacks AbortSignal\.timeout, crypto\.getRandomValues/);
console.log("done");
