/** The application. `pay.ts ORDER CENTS` stores a payment and its event in one transaction. */
import { pool } from "./connections.ts";

const [order, cents] = [process.argv[2], Number(process.argv[3])];
const client = await pool.connect();
await client.query("begin");
const { rows } = await client.query("insert into payments (order_id, cents) values ($1, $2) returning id", [
  order,
  cents,
]);
const event = JSON.stringify({ payment: rows[0].id, cents });
await client.query("select pg_logical_emit_message(true, $1, $2::text)", [`tailrace:orders/${order}`, event]);
await client.query("commit");
client.release();
await pool.end();
