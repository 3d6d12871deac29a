/** Prints the number of iterations of the event loop during a compression whose output is a single chunk. */
import { compress } from "../../../src/protocol/compressor.ts";

let iterations = 0;
let next = setImmediate(function count() {
  iterations++;
  next = setImmediate(count);
});
await compress("gzip", Buffer.alloc(128 << 20, "history"));
clearImmediate(next);
console.log(String(iterations));
