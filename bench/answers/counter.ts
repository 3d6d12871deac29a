/**
 * Preloaded into a node that runs on Node.js, whose hooks Bun lacks. It knows nothing of tailrace's sources, so it works
 * for any commit. A connection to the socket `DATA.counts` gets the totals as JSON.
 * @module
 */
import { syncBuiltinESMExports } from "node:module";
import * as net from "node:net";
import timers from "node:timers";
import { GCProfiler, getHeapStatistics, promiseHooks } from "node:v8";

const counts = { "peer messages": 0, "socket writes": 0, timers: 0, promises: 0 };

promiseHooks.onInit(() => counts.promises++);

for (const owner of [globalThis, timers]) {
  for (const name of ["setTimeout", "setInterval", "setImmediate"]) observe(owner, name, () => counts.timers++);
}
syncBuiltinESMExports();

for (const name of ["_write", "_writev"]) observe(net.Socket.prototype, name, () => counts["socket writes"]++);

const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const frameHeaderBytes = 9;
const dataFrame = 0;
/** The incomplete frame of each HTTP/2 connection. The load uses HTTP/1.1, so all of them are between nodes. */
const incomplete = new WeakMap<object, Buffer>();

observe(net.Socket.prototype, "write", (socket, chunk) => {
  if (!(chunk instanceof Uint8Array)) return;
  const earlier = incomplete.get(socket);
  // A client begins with the preface, and a server with the length of its settings. HTTP/1.1 begins with neither.
  const hasPreface = !earlier && chunk[0] === preface.charCodeAt(0);
  if (!earlier && !hasPreface && chunk[0] !== 0) return;
  const bytes = Buffer.concat(earlier ? [earlier, chunk] : [chunk]);
  let at = hasPreface ? preface.length : 0;
  while (at + frameHeaderBytes <= bytes.length) {
    const length = bytes.readUIntBE(at, 3);
    if (at + frameHeaderBytes + length > bytes.length) break;
    if (bytes[at + 3] === dataFrame && length > 0) counts["peer messages"]++;
    at += frameHeaderBytes + length;
  }
  incomplete.set(socket, bytes.subarray(at));
});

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
