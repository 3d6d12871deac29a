import { moveChats, postgresStore } from "tailrace/client/ai";
import type { openCluster } from "./backend.ts";

const moveIntervalMs = 10 * 60_000;

/** Keeps the history in Postgres. The cluster then holds only what is live. */
export async function openDatabase(connectionString: string, cluster: ReturnType<typeof openCluster>) {
  const { Pool } = await import("pg").catch((cause) => {
    throw new Error("DATABASE_URL needs the package pg. Run: npm install pg", { cause });
  });
  // Without the timeouts, a request waits forever for a database that doesn't answer.
  const pool = new Pool({ connectionString, connectionTimeoutMillis: 10_000, query_timeout: 60_000 });
  pool.on("error", ({ message }) => console.error(message));
  const store = postgresStore(pool);
  await store.createTable();

  // Moves the answers of backends that died, and the chats from before the database.
  async function move() {
    await moveChats({ ...cluster, store, prefix: "users/" }).catch(console.error);
    setTimeout(move, moveIntervalMs);
  }
  void move();
  return store;
}
