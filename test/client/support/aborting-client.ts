/**
 * A program that aborts its appends: a single batch over `fetch`, and pipelined batches over `http2()`. Its server
 * accepts connections, but never responds.
 */
import * as net from "node:net";
import { http2 } from "../../../src/client/http2.ts";
import { connect } from "../../../src/client/index.ts";

const server = net
  .createServer((socket) =>
    socket
      .on("error", () => {})
      .resume()
      .unref(),
  )
  .unref();
await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
const url = `http://127.0.0.1:${(server.address() as net.AddressInfo).port}`;
const abort = new AbortController();
setTimeout(() => abort.abort(), 1_000);
const appends = [connect(url), connect(url, { http: http2() })].flatMap((client) =>
  [1, 2].map(() => client.stream("s").append(new Uint8Array(600_000), { signal: abort.signal })),
);
const outcomes = await Promise.allSettled(appends);
console.log(`${outcomes.filter(({ status }) => status === "rejected").length} rejected`);
