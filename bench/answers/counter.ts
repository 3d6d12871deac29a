/**
 * Preloaded into a node that runs on Node.js, whose hooks Bun lacks. It knows nothing of tailrace's sources, so it works
 * for any commit. A connection to the socket `DATA.counts` gets the totals as JSON.
 * @module
 */
import * as fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import * as net from "node:net";
import { Duplex } from "node:stream";
import timers from "node:timers";
import { GCProfiler, getHeapStatistics, promiseHooks } from "node:v8";

const counts = { "peer messages": 0, timers: 0, promises: 0 };

promiseHooks.onInit(() => counts.promises++);

for (const owner of [globalThis, timers]) {
  for (const name of ["setTimeout", "setInterval", "setImmediate"]) observe(owner, name, () => counts.timers++);
}
syncBuiltinESMExports();

// The load uses HTTP/1.1, so all HTTP/2 streams are between nodes.
for (const name of ["write", "end"]) {
  observe(Duplex.prototype, name, (stream, chunk) => {
    if ("rstCode" in stream && chunk instanceof Uint8Array && chunk.length > 0) counts["peer messages"]++;
  });
}

const collections = new GCProfiler();
collections.start();
let freedBytes = 0;

net
  .createServer((socket) => socket.end(JSON.stringify(totals())))
  .listen(`${process.argv[process.argv.indexOf("--data") + 1]}.counts`)
  .unref();

function totals(): Record<string, number> {
  for (const { beforeGC, afterGC } of collections.stop().statistics) {
    freedBytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize;
  }
  collections.start();
  return {
    ...counts,
    "main thread's writes": Number(/syscw: (\d+)/.exec(fs.readFileSync("/proc/thread-self/io", "utf8"))?.[1]),
    "allocated kB": (freedBytes + getHeapStatistics().used_heap_size) / 1e3,
  };
}

function observe(owner: object, method: string, onCall: (receiver: object, first: unknown) => void): void {
  const observed = new Proxy(Reflect.get(owner, method), {
    apply(target, receiver, args) {
      onCall(receiver, args[0]);
      return Reflect.apply(target, receiver, args);
    },
  });
  Reflect.set(owner, method, observed);
}
