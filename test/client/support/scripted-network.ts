/** Fake nodes behind a fake `fetch`, on a fake clock. `../failover.test.ts` explains the commands. */
import { setImmediate as settle } from "node:timers/promises";
import { create, type DescMessage, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { Timeline } from "../../../src/sim/common/timeline.ts";
import { ClusterContact, GetCallerResponseSchema } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { GetServersResponseSchema, ServerState } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import {
  AppendResponseSchema,
  ReadResponseSchema,
  TailResponseSchema,
} from "../../../src/wire/gen/tailrace/v1/log_pb.ts";

/** All scripts share it, because the client starts one of its timers only once in a process. */
const timeline = new Timeline();
let stalledMs = 0;

const roundTripMs = 10;
/** A node waits this long for silent peers before it reports that it is cut off. */
const peerWaitMs = 500;
const heartbeatMs = 5_000;
const batchIntervalMs = 100;

export const nowMs = () => 1.8e12 + timeline.nowMs + stalledMs;
export const after = (delayMs: number) => new Promise<void>((resolve) => timeline.after(delayMs, resolve));

/** Moves the wall clock while no timer fires. */
export function stall(forMs: number): void {
  stalledMs += forMs;
}

export async function pass(forMs: number): Promise<void> {
  let isDone = false;
  timeline.after(forMs, () => (isDone = true));
  for (await settle(); !isDone; await settle()) timeline.step();
}

/** Replaces the globals until the result is disposed. */
export function fakeGlobals(network: Network): Disposable {
  const timer =
    (repeats: boolean) =>
    (wake: () => void, delayMs = 0) => {
      const handle = { isCleared: false };
      const fire = () => {
        if (handle.isCleared) return;
        if (repeats) timeline.after(delayMs, fire);
        wake();
      };
      timeline.after(delayMs, fire);
      return handle;
    };
  const clear = (handle?: object) => handle && Object.assign(handle, { isCleared: true });
  const real = { fetch, setTimeout, setInterval, clearTimeout, clearInterval };
  const { now } = Date;
  const { random } = Math;
  const timers = { setTimeout: timer(false), setInterval: timer(true), clearTimeout: clear, clearInterval: clear };
  Object.assign(globalThis, timers, { fetch: network.post });
  Date.now = nowMs;
  Math.random = () => 0;
  return {
    [Symbol.dispose]() {
      Object.assign(globalThis, real);
      Date.now = now;
      Math.random = random;
    },
  };
}

export class FakeNode {
  fault: "frozen" | "cut" | undefined;
  callMs = 0;
  probeMs = 0;
  /** The pause between the four parts of the next unary response, and before each tail's first frame. */
  partMs = 0;
  /** The next requests that get a dead connection. */
  deadConnections = 0;
  isListed = true;
  /** A proxy rejects these requests with status 503. */
  rejects: "probes" | "calls" | undefined;
  breaksProbes = false;
  /** Each fails one request, if that is still open. */
  readonly resets: (() => void)[] = [];
}

export class Network {
  readonly nodes = new Map<string, FakeNode>();
  /** The nodes to which the address `balancer` sends its requests in turn. */
  readonly balanced: string[] = [];
  isWriting = true;
  probes = 0;
  readonly #domain: string;
  readonly #log: (line: string) => void;

  /** @param domain Differs between scripts, because the client remembers addresses. */
  constructor(domain: string, log: (line: string) => void) {
    this.#domain = domain;
    this.#log = log;
  }

  urlOf(name: string): string {
    return `https://${name}.${this.#domain}`;
  }

  readonly post = async (url: string, { signal }: { signal: AbortSignal }): Promise<Response> => {
    signal.throwIfAborted();
    const [address = ""] = new URL(url).hostname.split(".");
    const isBalanced = address === "balancer";
    if (isBalanced) this.balanced.push(this.balanced.shift() ?? "");
    const name = (isBalanced && this.balanced.at(-1)) || address;
    const node = this.nodes.get(name) as FakeNode;
    const method = url.slice(url.lastIndexOf("/") + 1);
    const isCall = !/^(GetCaller|GetServers|WatchServers)$/.test(method);
    if (isCall) this.#log(`${method} to ${name}`);
    if (method === "GetCaller") this.probes += 1;
    if (node.rejects === (isCall ? "calls" : "probes")) return new Response("no node", { status: 503 });
    if (node.breaksProbes && !isCall) throw new Error("reset");
    const isDead = node.deadConnections > 0 && node.deadConnections-- > 0;
    const hangs = isDead || node.fault === "frozen" || (isCall && node.fault === "cut");
    const delayMs = roundTripMs + (isCall ? node.callMs : node.fault === "cut" ? peerWaitMs : node.probeMs);
    let isOpen = true;
    const response = new Promise((resolve, reject) => {
      signal.addEventListener("abort", () => {
        if (isOpen && method !== "GetCaller") this.#log(`${method} to ${name} is aborted`);
        reject(signal.reason);
      });
      node.resets.push(() => reject(new Error("reset")));
      if (!hangs) void after(delayMs).then(resolve);
    });
    await response.finally(() => (isOpen = false));
    const type = /Tail|Watch/.test(method) ? "application/connect+proto" : "application/proto";
    const parts = this.#body(method, name, isBalanced, signal);
    const body = new ReadableStream({
      async pull(controller) {
        const { value } = await parts.next();
        if (value) controller.enqueue(value);
        else controller.close();
      },
    });
    return new Response(body, { headers: { "content-type": type } });
  };

  async *#body(method: string, name: string, isBalanced: boolean, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    const node = this.nodes.get(name) as FakeNode;
    const all = [...this.nodes];
    const servers = () =>
      [...this.nodes]
        .filter(([, { isListed }]) => isListed)
        .map(([id]) => ({ id, apiUrl: this.urlOf(id), state: ServerState.ALIVE, isSelf: id === name }));
    if (method === "GetCaller") {
      const isLossy = isBalanced && all.some(([, { fault }]) => fault);
      const { CUT_OFF, PEER_SILENT, GOOD } = ClusterContact;
      yield bytesOf(GetCallerResponseSchema, { clusterContact: node.fault ? CUT_OFF : isLossy ? PEER_SILENT : GOOD });
    } else if (method === "GetServers") yield bytesOf(GetServersResponseSchema, { servers: servers() });
    else if (method === "WatchServers") {
      for (; !signal.aborted; await after(batchIntervalMs))
        if (!node.fault) yield framed(bytesOf(GetServersResponseSchema, { servers: servers() }));
    } else if (method === "Read" || method === "Append") {
      const schema = method === "Read" ? ReadResponseSchema : AppendResponseSchema;
      const { partMs } = node;
      node.partMs = 0;
      for (let part = 0; part < 4; part++, await after(partMs)) yield bytesOf(schema, { streamId: 1n });
    } else if (method === "Tail") {
      const live = this.isWriting;
      await after(node.partMs);
      for (let ageMs = 0; !signal.aborted && !node.fault; ageMs += batchIntervalMs, await after(batchIntervalMs)) {
        if (ageMs % heartbeatMs === 0) yield frameOf({ frame: { case: "heartbeat", value: { live } } });
        else if (this.isWriting) yield frameOf({ frame: { case: "batch", value: {} } });
      }
      await new Promise((resolve) => signal.addEventListener("abort", resolve));
    }
  }
}

function bytesOf<Schema extends DescMessage>(schema: Schema, message: MessageInitShape<Schema>): Uint8Array {
  return toBinary(schema, create(schema, message));
}

function frameOf(message: MessageInitShape<typeof TailResponseSchema>): Uint8Array {
  return framed(bytesOf(TailResponseSchema, message));
}

function framed(message: Uint8Array): Uint8Array {
  return Uint8Array.of(0, 0, 0, message.length >> 8, message.length, ...message);
}
