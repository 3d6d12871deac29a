import { after, before } from "node:test";
import { present } from "../../../src/base/assert.ts";
import type { AppendOptions, ReadRequest, Stream, Streams } from "../../../src/stream/types.ts";
import { allCallers, type Caller } from "./callers.ts";
import { startTestNode, type TestNode } from "./test-node.ts";

/** Hooks that delay or fail appends before they reach the real stream, and that delay reads. */
export interface Gate {
  /** Called before each append. If it rejects, the append fails with that error. */
  beforeAppend: (number: number) => Promise<void>;
  /** Called after each read, before its result is returned. */
  afterRead: () => Promise<void>;
  /** The numbers of the appends that the server passed to the stream, in order. */
  readonly passedOn: number[];
}

/** Streams whose appends and reads go through a gate. */
export function gated(streams: Streams): { streams: Streams; gate: Gate } {
  const gate: Gate = { beforeAppend: () => Promise.resolve(), afterRead: () => Promise.resolve(), passedOn: [] };
  let count = 0;
  const wrap = (stream: Stream): Stream =>
    new Proxy(stream, {
      get(target, name) {
        // Unbound, so that the request runs on this proxy.
        if (name === "atLeader" || name === "atHolder") return target[name];
        if (name === "append") {
          return async (payload: Uint8Array, options: AppendOptions) => {
            const number = count++;
            gate.passedOn.push(number);
            await gate.beforeAppend(number);
            return target.append(payload, options);
          };
        }
        if (name === "read") {
          return async (request: ReadRequest) => {
            const result = await target.read(request);
            await gate.afterRead();
            return result;
          };
        }
        const value: unknown = Reflect.get(target, name, target);
        return typeof value === "function" ? value.bind(target) : value;
      },
    });
  return {
    gate,
    streams: {
      get: (name, streamId) => wrap(streams.get(name, streamId)),
      find: async (name, streamId) => wrap(await streams.find(name, streamId)),
      getForAppend: async (name, streamId) => wrap(await streams.getForAppend(name, streamId)),
      create: async (name, settings) => {
        const { stream, created } = await streams.create(name, settings);
        return { stream: wrap(stream), created };
      },
      delete: (name, streamId) => streams.delete(name, streamId),
      forks: streams.forks,
      hasForks: (name) => streams.hasForks(name),
      cursors: () => streams.cursors(),
      entries: () => streams.entries(),
      isDeleted: (id) => streams.isDeleted(id),
      nameOf: (id) => streams.nameOf(id),
      keptUntilMicrosOf: (id) => streams.keptUntilMicrosOf(id),
      defaults: streams.defaults,
      paused: new Map(),
      stamps: streams.stamps,
      has: (name, streamId) => streams.has(name, streamId),
      quotas: streams.quotas,
      caughtUp: () => streams.caughtUp(),
      listable: () => streams.listable(),
      onChange: (listener, patterns) => streams.onChange(listener, patterns),
      names: (request) => streams.names(request),
      countNames: (prefix) => streams.countNames(prefix),
      newestNames: (endId) => streams.newestNames(endId),
      list: (request) => streams.list(request),
    },
  };
}

/** A node whose appends go through a gate, and one caller per protocol. Both last until the file's tests are done. */
export function gatedNode(): { readonly node: TestNode; readonly gate: Gate; readonly callers: readonly Caller[] } {
  const started: { node?: TestNode; gate?: Gate; callers: Caller[] } = { callers: [] };
  before(async () => {
    started.node = await startTestNode({
      wrap: (streams) => {
        const { streams: behind, gate } = gated(streams);
        started.gate = gate;
        return behind;
      },
    });
    started.callers = allCallers(started.node.url);
  });
  after(async () => {
    for (const caller of started.callers) caller.close();
    await started.node?.close();
  });
  return {
    get node() {
      return present(started.node, "the node has started");
    },
    get gate() {
      return present(started.gate, "the node has started");
    },
    get callers() {
      return started.callers;
    },
  };
}

/** Resolves after `ms`. */
export function passed(ms: number): Promise<void> {
  return new Promise((resolve) => {
    setTimeout(resolve, ms);
  });
}
