/** Reads a stream again and again, then prints how many MiB of responses are in memory. Needs `--expose-gc`. */
import { connect } from "../../../src/client/index.ts";

const [url = "", times = "0"] = process.argv.slice(2);
const stream = connect(url).stream("large");
for (let i = 0; i < Number(times); i++) for await (const _ of stream.read());
// Freeing the memory may take a second collection.
for (let i = 0; i < 4; i++) {
  await new Promise((resolve) => setTimeout(resolve, 50));
  (globalThis as { gc?: () => void }).gc?.();
}
console.log(Math.round(process.memoryUsage().arrayBuffers / 2 ** 20));
process.exit(0);
