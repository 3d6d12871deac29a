/** A worker that keeps the total of each order in a table. Run as many as you like. */
import { headerText, json, PermanentError } from "tailrace/client";
import { pool, tailrace } from "./connections.ts";

// A record can be delivered again. The relay's sequence keeps it from counting twice. The stream's id and the offset
// would not: a stream that is copied back from a backup has a new id.
const add = `
  insert into order_totals as total values ($1, $2, $3, $4) on conflict (stream) do update
  set cents = total.cents + $2, sequence = $3, last_offset = $4
  where total.sequence < $3`;

const stop = () => tailrace.close();
process.on("SIGTERM", stop).on("SIGINT", stop);

await tailrace.work(
  "orders/*",
  "totals",
  async (record) => {
    const sequence = headerText(record, "tailrace-sequence");
    if (sequence === undefined) throw new PermanentError(`${record.stream} has a record that is not from the relay`);
    await pool.query(add, [record.stream, record.value.cents, sequence, record.offset]);
  },
  { order: "stream", codec: json<{ cents: number }>(), leaseMs: 5_000, onError: (error) => console.error(`${error}`) },
);
await pool.end();
