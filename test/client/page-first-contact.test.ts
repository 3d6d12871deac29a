/** A page whose `fetch` fails without a reason, as it does for a wrong port, a wrong scheme and CORS. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, text } from "../../src/client/page.ts";

test("a page reports a wrong address, but its followers and its offline calls wait", { timeout: 40_000 }, async () => {
  const { fetch, navigator } = globalThis;
  const setNavigator = (value: unknown) =>
    Object.defineProperty(globalThis, "navigator", { value, configurable: true });
  Object.assign(globalThis, { fetch: () => Promise.reject(new TypeError("Failed to fetch")) });
  setNavigator({ onLine: false });
  const address = "http://127.0.0.1:1";
  let onConnection = () => {};
  const offline = connect(address, { onConnection: () => onConnection() });
  const online = connect(address);
  try {
    const waiting: Promise<unknown>[] = [offline.stream("s", { codec: text }).append("a")];
    await new Promise<void>((resolve) => {
      onConnection = resolve;
    });
    setNavigator({ onLine: true });
    const stream = online.stream("s", { codec: text });
    waiting.push(stream.read({ follow: true }).next(), stream.read({ ifMissing: "wait" }).next());
    const error = { message: /127.0.0.1:1.*scheme and port, and CORS/, nothingWritten: false };
    const failing = [stream.append("a"), stream.read({ follow: true, waitForStreamMs: 60_000 }).next()];
    const reported = Promise.all(failing.map((call) => assert.rejects(call, error))).then(() => "reported");
    assert.equal(await Promise.race([...waiting, reported]), "reported");
  } finally {
    await Promise.all([offline.close({ timeoutMs: 0 }), online.close({ timeoutMs: 0 })]);
    Object.assign(globalThis, { fetch });
    setNavigator(navigator);
  }
});
