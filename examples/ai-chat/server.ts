/** Serves the page and the backend with Bun. The defaults fit `tailrace dev --auth --data ./web-app`. */
import { readFileSync } from "node:fs";
import { createBackend, openCluster } from "./backend.ts";
import { openDatabase } from "./database.ts";
import page from "./index.html";

const { env } = process;
const nodes = (env.NODES ?? "http://127.0.0.1:8400,http://127.0.0.1:8410,http://127.0.0.1:8420").split(",");
const keys = {
  backend: env.BACKEND_KEY ?? readFileSync("web-app/keys/backend.key", "utf8"),
  service: env.SERVICE_KEY ?? readFileSync("web-app/keys/service.key", "utf8"),
};
const store = env.DATABASE_URL ? await openDatabase(env.DATABASE_URL, openCluster(nodes, keys)) : undefined;
const backend = createBackend(nodes, keys, store);

const api = (request: Request) => backend(request);
const server = Bun.serve({
  hostname: env.LISTEN_HOST ?? "127.0.0.1",
  port: env.PORT ?? 3000,
  development: false,
  // In seconds. A response may have to wait for an election.
  idleTimeout: 120,
  routes: { "/": page, "/api/session": { POST: api }, "/api/chat": api },
});
console.log(`Open ${server.url}`);
