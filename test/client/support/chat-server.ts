/**
 * `handleChat` behind a server. Its arguments are a node's URL and `chatMaxBytes`. A request's path is its user.
 * A GET returns the longest CPU time for which the thread was held, in milliseconds.
 * @module
 */
import { serve } from "@hono/node-server";
import { handleChat } from "../../../src/client/ai/index.ts";
import { connect } from "../../../src/client/index.ts";

const tailrace = connect(process.argv[2] ?? "");
const chatMaxBytes = Number(process.argv[3]);

let stallMs = 0;
let last = { atMs: performance.now(), usage: process.cpuUsage() };
setInterval(() => {
  const { user, system } = process.cpuUsage(last.usage);
  stallMs = Math.max(stallMs, Math.min(performance.now() - last.atMs, (user + system) / 1_000));
  last = { atMs: performance.now(), usage: process.cpuUsage() };
}, 5);

function answer() {
  return new ReadableStream({
    start(controller) {
      controller.enqueue({ type: "text-start", id: "t" });
      controller.enqueue({ type: "text-delta", id: "t", delta: "ok" });
      controller.close();
    },
  });
}

function fetch(request: Request) {
  if (request.method === "GET") return Response.json(stallMs);
  const prefix = `${new URL(request.url).pathname.slice(1)}/`;
  return handleChat(request, { tailrace, prefix, seed: false, chatMaxBytes, answer });
}

serve({ fetch, hostname: "127.0.0.1", port: 0 }, ({ port }) => console.log(`Listening at http://127.0.0.1:${port}`));
