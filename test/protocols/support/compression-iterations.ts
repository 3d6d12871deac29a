/** Prints the number of turns of the event loop during a compression whose output is a single chunk. */
import { compress } from "../../../src/protocol/compressor.ts";

let turns = 0;
let next = setImmediate(function count() {
  turns++;
  next = setImmediate(count);
});
await compress("gzip", Buffer.alloc(128 << 20, "history"));
clearImmediate(next);
console.log(String(turns));
