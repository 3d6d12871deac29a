/** A worker that keeps the total of each order in a table. Run as many as you like. */
import { json } from "tailrace/client";
import { pool, tailrace } from "./connections.ts";

// A record can be delivered again. The row's position keeps it from counting twice. A stream that is deleted and
// created again starts at offset 0, with a higher id.
const add = `
  insert into order_totals as total values ($1, $2, $3, $4) on conflict (stream) do update
  set cents = total.cents + $2, stream_id = $3, last_offset = $4
  where (total.stream_id, total.last_offset) < ($3, $4)`;

const stop = () => tailrace.close();
process.on("SIGTERM", stop).on("SIGINT", stop);

await tailrace.work(
  "orders/*",
  "totals",
  async ({ stream, streamId, offset, value }) => {
    await pool.query(add, [stream, value.cents, streamId, offset]);
  },
  { order: "stream", codec: json<{ cents: number }>(), leaseMs: 5_000, onError: (error) => console.error(`${error}`) },
);
await pool.end();
