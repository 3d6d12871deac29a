/**
 * `handleChat` behind a server. Its arguments are a node's URL and `chatMaxBytes`. A request's path is its user.
 * `GET /stall` returns the longest CPU time for which the thread was held, in milliseconds, and `GET /peak` the most
 * live memory, in MiB.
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

/** Memory is measured each time that this much text was converted, while the input and the output are both alive. */
const measuredEveryLength = 16 << 20;
let unmeasuredLength = 0;
let peakBytes = 0;
measureAfter(JSON, "parse");
measureAfter(JSON, "stringify");
measureAfter(TextDecoder.prototype, "decode");

function measureAfter(owner: object, method: string): void {
  const convert = Reflect.get(owner, method);
  Reflect.set(owner, method, function (this: unknown, ...input: unknown[]) {
    const output = convert.apply(this, input);
    unmeasuredLength += [input[0], output].find((each) => typeof each === "string")?.length ?? 0;
    if (unmeasuredLength >= measuredEveryLength) measure(input, output);
    return output;
  });
}

/** The process's size would include garbage, whose amount depends on when the collector runs. */
function measure(...alive: unknown[]): void {
  const [startMs, start] = [performance.now(), process.cpuUsage()];
  peakBytes = Math.max(peakBytes, Bun.gc(true));
  alive.length = unmeasuredLength = 0;
  // The collection is not the handler's time.
  const { user, system } = process.cpuUsage(start);
  last = {
    atMs: last.atMs + performance.now() - startMs,
    usage: { user: last.usage.user + user, system: last.usage.system + system },
  };
}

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
  const prefix = `${new URL(request.url).pathname.slice(1)}/`;
  if (request.method === "GET") {
    measure();
    return Response.json(prefix === "stall/" ? stallMs : peakBytes >> 20);
  }
  return handleChat(request, { tailrace, prefix, seed: false, chatMaxBytes, answer });
}

serve({ fetch, hostname: "127.0.0.1", port: 0 }, ({ port }) => console.log(`Listening at http://127.0.0.1:${port}`));

declare const Bun: { gc(force: boolean): number };
