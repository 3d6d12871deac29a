/**
 * Reads of a stream with a truncated prefix. The trim is simulated, at moments that a test chooses;
 * `streams/trim.test.ts` tests real trims.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { TailraceError } from "../../src/model/errors.ts";
import type { Stream, Streams } from "../../src/stream/types.ts";
import { Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { payloadOf } from "../support/streams.ts";
import { until } from "../support/until.ts";
import { allCallers, type Caller, callerKinds, type Outcome } from "./support/callers.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

let logStart = 0;
/** The log starts that the next reads find, after their starts were resolved. */
let trims: number[] = [];
let finishedReads = 0;
let node: TestNode;
let callers: Caller[] = [];
before(async () => {
  node = await startTestNode({ wrap: trimmed });
  callers = allCallers(node.url);
  const stream = await node.streams.getForAppend("s");
  for (const value of ["0", "1", "2", "3", "4"]) await stream.append(payloadOf(value));
});
after(async () => {
  for (const caller of callers) caller.close();
  await node.close();
});

/** Streams that return nothing below `logStart`. */
function trimmed(streams: Streams): Streams {
  const check = (offset: number, stream: Stream) => {
    if (offset >= logStart) return;
    const words = { what: "Cannot read", why: `${logStart} is the first that is kept`, todo: `Read from ${logStart}` };
    const facts = { stream: stream.name, logStart, nextOffset: stream.highWatermark };
    throw new TailraceError("below_log_start", words, facts);
  };
  const wrap = (stream: Stream): Stream =>
    new Proxy(stream, {
      get(target, name) {
        // Unbound, so that the request runs on this proxy.
        if (name === "atLeader" || name === "atHolder") return target[name];
        if (name === "logStart") return logStart;
        if (name === "read") {
          return async (...[request]: Parameters<Stream["read"]>) => {
            logStart = trims.shift() ?? logStart;
            check(request.startOffset, target);
            const read = await target.read(request);
            finishedReads++;
            return read;
          };
        }
        if (name === "resolve") {
          return async (...[start]: Parameters<Stream["resolve"]>) => {
            if (start.at === "earliest") return logStart;
            if (start.at === "offset") check(start.offset, target);
            return target.resolve(start);
          };
        }
        const value: unknown = Reflect.get(target, name, target);
        return typeof value === "function" ? value.bind(target) : value;
      },
    });
  return {
    get: (name, streamId) => wrap(streams.get(name, streamId)),
    find: async (name, streamId) => wrap(await streams.find(name, streamId)),
    getForAppend: async (name, streamId) => wrap(await streams.getForAppend(name, streamId)),
    create: (name, settings) => streams.create(name, settings),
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
  };
}

function errorFacts({ error }: Outcome) {
  const { reason, logStart: first, nextOffset, field } = error?.detail ?? {};
  return [error?.code, reason, first, nextOffset, field];
}

for (const [number, { name }] of callerKinds().entries())
  describe(name, () => {
    const call = async (rpc: string, request: Parameters<Caller["call"]>[1]): Promise<Outcome> => {
      const caller = callers[number];
      assert.ok(caller);
      return caller.call(rpc, request);
    };

    test("a read below the log start is rejected with the log start", async () => {
      logStart = 2;
      const read = await call("LogService/Read", { stream: "s", start: { offset: "1" } });
      assert.deepEqual(errorFacts(read), ["out_of_range", Reason.BELOW_LOG_START, 2n, 5n, ""]);
      const tail = await call("LogService/Tail", { streams: [{ stream: "s", start: { offset: "1" } }] });
      assert.deepEqual(errorFacts(tail), ["out_of_range", Reason.BELOW_LOG_START, 2n, 5n, "streams[0].start"]);
    });
  });

test("a gap is a frame of its own, and reading continues after it", async () => {
  finishedReads = 0;
  logStart = 0;
  const [caller] = callers;
  assert.ok(caller);
  const open = caller.call("LogService/Tail", {
    streams: [{ stream: "s", start: { earliest: true }, endOffset: "7" }],
    heartbeatMs: 100,
  });
  await until(() => finishedReads > 0);
  const stream = node.streams.get("s");
  logStart = 6;
  await stream.append(payloadOf("5"));
  await stream.append(payloadOf("6"));
  const { answers } = await open;
  const kinds = answers.map((answer) =>
    Object.keys(answer)
      .filter((key) => key !== "stream")
      .join(),
  );
  assert.deepEqual(
    kinds.filter((kind) => kind !== "heartbeat"),
    ["batch", "batch", "batch", "batch", "batch", "gap", "batch", "end"],
  );
  assert.deepEqual(answers.find((answer) => "gap" in answer)?.["gap"], { startOffset: "5", nextOffset: "6" });
});

test("a read that a trim overtakes starts again at the earliest record, unless it has named an offset", async () => {
  const readFrom = async (from: string, ...logStarts: number[]) => {
    [logStart, trims] = [0, logStarts];
    const response = await fetch(`${node.url}/v1/streams/s/records?from=${from}&end=5&format=ndjson`);
    return [response.status, (await response.text()).match(/(?<="value":")\d/g)];
  };
  assert.deepEqual(await readFrom("earliest", 1, 3), [200, ["3", "4"]]);
  assert.deepEqual(await readFrom("0", 1), [400, null]);
  assert.deepEqual(await readFrom("earliest", 1, 2, 3), [400, null]);
});
