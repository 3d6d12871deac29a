/**
 * A switch in user space, run by Bun. It creates network devices and forwards their packets, with configurable delay
 * and loss. It exists because some kernels are built without `tc netem`. It reads JSON lines, answers each with a line,
 * and exits when its input ends. `{"plug": NAME, "number": N}` creates a port. `{"quality": ...}` sets delay and loss,
 * on the given `links` or on all others.
 * - The last byte of a hardware address is the port's number, as `namespaces.ts` assigns them.
 * - It is one loop without promises, which waits in `poll` for packets, commands, and the next packet that is due.
 * @module
 */

import { dlopen } from "bun:ffi";
import * as fs from "node:fs";
import { randomOfRun } from "../../support/seeded.ts";
import type { Bottleneck, LinkQuality } from "./host.ts";

type Order =
  | { readonly plug: string; readonly number: number }
  | { readonly quality: LinkQuality; readonly links?: readonly string[] };

interface Port {
  readonly number: number;
  readonly file: number;
}

interface Due {
  readonly atMs: number;
  readonly port: Port;
  readonly packet: Uint8Array;
}

const { symbols: libc } = dlopen("libc.so.6", {
  ioctl: { args: ["i32", "u64", "ptr"], returns: "i32" },
  poll: { args: ["ptr", "u64", "i32"], returns: "i32" },
  read: { args: ["i32", "ptr", "u64"], returns: "i64" },
  write: { args: ["i32", "ptr", "u64"], returns: "i64" },
});

/** linux/if_tun.h: TUNSETIFF, and IFF_TAP | IFF_NO_PI: whole frames, nothing before them. */
const [setInterface, wholeFrames] = [0x400454ca, 0x1002];
const interfaceRequestBytes = 40;
const nameBytes = 16;
/** poll.h. */
const [pollIn, pollBytes] = [1, 8];
const frameMaxBytes = 65_536;
const [stdin, stdout] = [0, 1];
/** Maximum number of queued packets. Further packets are dropped, as in any switch. */
const queueMax = 20_000;

const ports: Port[] = [];
const queue: Due[] = [];
const frame = new Uint8Array(frameMaxBytes);
let defaultQuality: LinkQuality = { delayMs: 0, jitterMs: 0, loss: 0 };
/** Keyed by `FROM>TO`, where both are port numbers. */
const qualityByLink = new Map<string, LinkQuality>();
/** For each bottleneck: when it has sent the packets that it holds. */
const freeAtMs = new WeakMap<Bottleneck, number>();
let orders = "";

while (takeOrdersAndFrames()) sendDue();

/** Waits for the next event. Returns false when the test is over. */
function takeOrdersAndFrames(): boolean {
  const files = [stdin, ...ports.map(({ file }) => file)];
  const polled = new DataView(new ArrayBuffer(files.length * pollBytes));
  for (const [i, file] of files.entries()) {
    polled.setInt32(i * pollBytes, file, true);
    polled.setInt16(i * pollBytes + 4, pollIn, true);
  }
  const [next] = queue;
  // Rounded down: a packet may arrive up to a millisecond early, but the wait never makes it late.
  const waitMs = next === undefined ? -1 : Math.max(0, Math.floor(next.atMs - performance.now()));
  libc.poll(new Uint8Array(polled.buffer), files.length, waitMs);
  const isReady = (i: number) => polled.getInt16(i * pollBytes + 6, true) !== 0;
  for (const [i, port] of ports.entries()) if (isReady(i + 1)) takeFrames(port);
  return !isReady(0) || takeOrders();
}

function takeOrders(): boolean {
  const bytes = Number(libc.read(stdin, frame, frame.length));
  if (bytes <= 0) return false;
  orders += Buffer.from(frame.subarray(0, bytes)).toString();
  const lines = orders.split("\n");
  orders = lines.pop() ?? "";
  for (const line of lines) {
    obey(JSON.parse(line));
    fs.writeSync(stdout, "done\n");
  }
  return true;
}

function obey(order: Order): void {
  if ("quality" in order) {
    if (order.links === undefined) defaultQuality = order.quality;
    for (const link of order.links ?? []) qualityByLink.set(link, order.quality);
    return;
  }
  const file = fs.openSync("/dev/net/tun", fs.constants.O_RDWR | fs.constants.O_NONBLOCK);
  const request = Buffer.alloc(interfaceRequestBytes);
  request.write(order.plug);
  request.writeUInt16LE(wholeFrames, nameBytes);
  if (libc.ioctl(file, setInterface, request) < 0) throw new Error(`cannot create device ${order.plug}`);
  ports.push({ number: order.number, file });
}

function takeFrames(from: Port): void {
  for (;;) {
    const bytes = Number(libc.read(from.file, frame, frame.length));
    if (bytes <= 0) return;
    const isForAll = ((frame[0] ?? 0) & 1) === 1;
    const to = frame[5];
    const packet = frame.slice(0, bytes);
    for (const port of ports) if (port !== from && (isForAll || port.number === to)) take(from, port, packet);
  }
}

function take(from: Port, port: Port, packet: Uint8Array): void {
  const quality = qualityByLink.get(`${from.number}>${port.number}`) ?? defaultQuality;
  if (randomOfRun() < quality.loss || queue.length >= queueMax) return;
  const { delayMs, jitterMs, bottleneck } = quality;
  let sentAtMs = performance.now();
  if (bottleneck) {
    const waitMs = Math.max((freeAtMs.get(bottleneck) ?? 0) - sentAtMs, 0);
    if (waitMs > bottleneck.queueMs) return;
    sentAtMs += waitMs + (8000 * packet.length) / bottleneck.bitsPerSecond;
    freeAtMs.set(bottleneck, sentAtMs);
  }
  const due = { atMs: sentAtMs + delayMs + randomOfRun() * jitterMs, port, packet };
  if (delayMs + jitterMs === 0 && !bottleneck && queue.length === 0) {
    send(port, packet);
    return;
  }
  // The packet nearly always belongs at the end of the queue.
  let at = queue.length;
  while (at > 0 && (queue[at - 1]?.atMs ?? 0) > due.atMs) at--;
  queue.splice(at, 0, due);
}

function sendDue(): void {
  const nowMs = performance.now();
  for (let [next] = queue; next !== undefined && next.atMs <= nowMs + 1; [next] = queue) {
    queue.shift();
    send(next.port, next.packet);
  }
}

/** A port whose host is gone or too slow drops the packet. */
function send({ file }: Port, packet: Uint8Array): void {
  libc.write(file, packet, packet.length);
}
