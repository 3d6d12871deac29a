/** `pattern-worker.ts URLS` works on `orders/*`, and prints each record. The value "poison" kills the process. */
import { writeSync } from "node:fs";
import { connect, text } from "../../../../src/client/index.ts";

await connect((process.argv[2] ?? "").split(",")).work(
  "orders/*",
  "billing",
  async ({ stream, offset, value }) => {
    await new Promise((resolve) => setTimeout(resolve, 1));
    if (value === "poison") process.kill(process.pid, "SIGKILL");
    else writeSync(1, `${stream} ${offset} ${value} TypeScript\n`);
  },
  { order: "stream", codec: text, concurrency: 32 },
);
