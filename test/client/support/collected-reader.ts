/** A program for `node --expose-gc` that follows a stream, and aborts the read after a garbage collection. */
import { connect } from "../../../src/client/index.ts";

const stream = connect(process.argv[2] ?? "").stream("collected");
const abort = new AbortController();
await stream.append(new Uint8Array(1));
for await (const { offset } of stream.read({ follow: true, signal: abort.signal })) {
  // The second record arrives through a tail.
  if (offset === 0) void stream.append(new Uint8Array(1));
  else {
    setImmediate(() => {
      (globalThis as { gc?: () => void }).gc?.();
      abort.abort();
    });
  }
}
console.log("ended");
