import pg from "pg";
import { connect } from "tailrace/client";

export const database = {
  connectionString: process.env.DATABASE_URL,
  connectionTimeoutMillis: 10_000,
  // Without probes, an idle connection never notices that the server has lost power.
  keepAlive: true,
  keepAliveInitialDelayMillis: 10_000,
};
export const pool = new pg.Pool(database).on("error", (error) => console.error(`PostgreSQL: ${error.message}`));

export const tailrace = connect((process.env.TAILRACE_SERVER ?? "http://127.0.0.1:8400").split(","), {
  token: process.env.TAILRACE_TOKEN,
  waitForNode: true,
  onConnection: (connection) => {
    if (connection.state === "offline") console.error(`Waiting for tailrace: ${connection.error.message}`);
  },
});
