/** A worker that keeps the total of each order in a table. Run as many as you like. */
import { json } from "tailrace/client";
import { pool, tailrace } from "./connections.ts";

// A record can be delivered again. The row's offset keeps it from counting twice.
const add = `
  insert into order_totals as total values ($1, $2, $3) on conflict (stream) do update
  set cents = total.cents + $2, last_offset = $3 where total.last_offset < $3`;

const stop = () => tailrace.close();
process.on("SIGTERM", stop).on("SIGINT", stop);

await tailrace.work(
  "orders/*",
  "totals",
  async ({ stream, offset, value }) => {
    await pool.query(add, [stream, value.cents, offset]);
  },
  { order: "stream", codec: json<{ cents: number }>(), leaseMs: 5_000, onError: (error) => console.error(`${error}`) },
);
await pool.end();
