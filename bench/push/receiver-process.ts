/**
 * The receiver of the push benchmark, as a process of its own. It answers a GET with its counts, and each POST at once,
 * except at `/limited`. It prints its port, then a line for each request to `/announce`.
 * @module
 */
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { type Counts, limited } from "./receiver.ts";

const counts: Counts = { requests: 0, records: 0, rejections: 0, lastMs: 0 };
let busySlots = 0;

const server = http.createServer((request, response) => {
  if (request.method === "GET") {
    response.end(JSON.stringify(counts));
    return;
  }
  const chunks: Buffer[] = [];
  request.on("data", (chunk: Buffer) => chunks.push(chunk));
  request.on("end", async () => {
    if (request.url === "/limited") {
      if (busySlots === limited.slots) {
        counts.rejections += 1;
        response.writeHead(429).end();
        return;
      }
      busySlots++;
      await sleep(limited.workMs);
      busySlots--;
    }
    if (request.url === "/announce") console.log("arrived");
    response.writeHead(204).end();
    counts.requests += 1;
    counts.records += JSON.parse(Buffer.concat(chunks).toString()).records.length;
    counts.lastMs = performance.now();
  });
});
server.listen(0, "127.0.0.1", () => console.log((server.address() as AddressInfo).port));
process.stdin.on("end", () => process.exit()).resume();
