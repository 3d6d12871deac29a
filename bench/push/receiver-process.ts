/**
 * The receiver of the push benchmark, as a process of its own. It answers each POST at once, and a GET with its counts.
 * It prints its port, then a line for each request to `/announce`.
 * @module
 */
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import type { Counts } from "./receiver.ts";

const counts: Counts = { requests: 0, records: 0, lastMs: 0 };

const server = http.createServer((request, response) => {
  if (request.method === "GET") {
    response.end(JSON.stringify(counts));
    return;
  }
  const chunks: Buffer[] = [];
  request.on("data", (chunk: Buffer) => chunks.push(chunk));
  request.on("end", () => {
    if (request.url === "/announce") console.log("arrived");
    response.writeHead(204).end();
    counts.requests += 1;
    counts.records += JSON.parse(Buffer.concat(chunks).toString()).records.length;
    counts.lastMs = performance.now();
  });
});
server.listen(0, "127.0.0.1", () => console.log((server.address() as AddressInfo).port));
process.stdin.on("end", () => process.exit()).resume();
