/**
 * Calls whose tries the network holds back until the world has changed. Each case runs on a standalone node, and in a
 * cluster.
 * @module
 */

import assert from "node:assert/strict";
import { forgetProducers } from "../../../src/client/append/producer-pool.ts";
import { connect, type Stream, type Tailrace, text } from "../../../src/client/index.ts";
import { type HoldingProxy, startHoldingProxy } from "../../support/holding-proxy.ts";
import { until } from "../../support/until.ts";

export interface Scene {
  readonly name: string;
  readonly proxy: HoldingProxy;
  /** The client behind the proxy, and its handle of the stream. */
  readonly far: Tailrace;
  readonly late: Stream<string>;
  /** The client that changes the world, and its handle. */
  readonly near: Tailrace;
  readonly stream: Stream<string>;
}

const ten = Array.from({ length: 10 }, (_, at) => ({ value: `${at}` }));
let scenes = 0;

/** @param lateUrl The node that gets the held requests. */
export async function inScene(lateUrl: string, url: string, run: (scene: Scene) => Promise<void>): Promise<void> {
  const name = `late/${scenes++}`;
  const alone = { resolver: async function* () {} };
  using proxy = await startHoldingProxy(lateUrl);
  await using far = connect(proxy.url, alone);
  await using near = connect(url, alone);
  await run({
    name,
    proxy,
    far,
    near,
    late: far.stream(name, { codec: text }),
    stream: near.stream(name, { codec: text }),
  });
}

/** The call is made on a stream with ten records, which is then replaced by another with ten. */
function sparesSuccessor(method: string, call: (scene: Scene) => Promise<unknown>) {
  return async (scene: Scene) => {
    const { proxy, stream, near, name } = scene;
    await stream.appendAll(ten);
    await proxy.holding(method, () => call(scene));
    // The next writer is in another process. One in this process would fence the late producer off.
    forgetProducers();
    await stream.delete();
    await stream.appendAll(ten);
    await proxy.release();
    assert.equal((await stream.append("open, and without a fence")).offset, 10);
    const { consumers, streams } = near.services;
    assert.equal((await streams.trimStream({ name })).logStart, 0n);
    assert.deepEqual((await consumers.listCursors({ stream: name })).cursors, []);
    assert.deepEqual((await consumers.listGroups({ stream: name })).groups, []);
  };
}

function createsNothing(method: string, call: (scene: Scene) => Promise<unknown>, before?: typeof call) {
  return async (scene: Scene) => {
    const { proxy, stream, near, name } = scene;
    await before?.(scene);
    await proxy.holding(method, () => call(scene));
    await stream.delete();
    await proxy.release();
    assert.deepEqual((await near.services.streams.listStreams({ prefix: name })).streams, []);
  };
}

const nextOffsetOf = async ({ near, name }: Scene) =>
  (await near.services.consumers.getGroup({ stream: name, group: "g" })).group?.nextOffset;

export const lateRequests: Record<string, (scene: Scene) => Promise<void>> = {
  "a late trim spares the next stream of the name": sparesSuccessor("TrimStream", ({ late }) => late.trim(8)),
  "a late deletion spares the next stream": sparesSuccessor("DeleteStream", ({ late }) => late.delete()),
  "a late close spares the next stream": sparesSuccessor("Append", ({ late }) => late.close()),
  "a late close with records spares the next stream": sparesSuccessor("Append", ({ late }) =>
    late.append("last", { close: true }),
  ),
  "a writer's late close spares the next stream": sparesSuccessor("Append", ({ late }) => late.writable().close()),
  "a late fence spares the next stream": sparesSuccessor("Fence", ({ late }) => late.fence("mine")),
  "a late commit spares the next stream": sparesSuccessor("CommitCursor", ({ late }) => late.cursor("c").commit(8)),

  async "a trim that was rejected doesn't act when the stream has grown"({ proxy, late, stream }) {
    await stream.appendAll(ten);
    await late.trim(0);
    const trim = proxy.holding("TrimStream", () => late.trim(20));
    await assert.rejects(trim, { reason: "PAST_END", nothingWritten: false });
    await stream.appendAll([...ten, ...ten]);
    await proxy.release();
    assert.equal((await stream.describe())?.startOffset, 0);
  },

  async "a commit or a fork that found no stream spares a later one"({ proxy, late, stream, far, near, name }) {
    // These leave the client with valid stamps.
    await far.stream(`other/${name}`).create();
    await far.stream(`other/${name}`).cursor("c").commit(0);
    const notFound = { reason: "STREAM_NOT_FOUND" };
    await assert.rejects(
      proxy.holding("CommitCursor", () => late.cursor("c").commit(8)),
      notFound,
    );
    await assert.rejects(
      proxy.holding("ForkStream", () => late.fork(`fork/${name}`)),
      notFound,
    );
    await stream.appendAll(ten);
    await proxy.release();
    assert.equal(await stream.cursor("c").get(), undefined);
    assert.equal(await near.stream(`fork/${name}`).describe(), undefined);
  },

  "a late creation doesn't bring a stream back": createsNothing("CreateStream", ({ late }) => late.create()),
  "a late close doesn't bring a stream back": createsNothing("Append", ({ late }) => late.close()),
  "a late fork doesn't bring a stream back": createsNothing(
    "ForkStream",
    ({ far, name }) => far.stream(`source/${name}`).fork(name),
    ({ near, name }) => near.stream(`source/${name}`).create(),
  ),
  "a late append after a creation doesn't bring a stream back": createsNothing(
    "Append",
    ({ late }) => late.append("first"),
    ({ late }) => late.create(),
  ),
  "a late append of a new producer doesn't bring a stream back": createsNothing(
    "Append",
    ({ late }) => late.appendOnce([{ value: "second" }], { producer: "p", sequence: 0 }),
    ({ late }) => late.append("first"),
  ),

  async "a late batch doesn't continue its producer in the next stream"({ proxy, late, stream }) {
    const append = (to: Stream<string>, sequence: number) =>
      to.appendOnce([{ value: "a" }], { producer: "p", sequence });
    await append(late, 0);
    await proxy.holding("Append", () => append(late, 1));
    await stream.delete();
    await append(stream, 0);
    await proxy.release();
    assert.equal((await stream.append("b")).offset, 1);
  },
  async "a late fence doesn't take the stream from a later writer"({ proxy, late, stream }) {
    await stream.create();
    await proxy.holding("Fence", () => late.fence("first"));
    await stream.fence("second");
    await proxy.release();
    assert.equal((await stream.append("a", { fence: "second" })).offset, 0);
  },
  async "a late snapshot doesn't replace a later one at its offset"({ proxy, late, stream, near, name }) {
    await stream.append("a");
    let position: string | undefined;
    for await (const record of stream.read()) position = record.position;
    await stream.saveSnapshot("zero", { position, codec: text });
    await proxy.holding("SetSnapshot", () => late.saveSnapshot("first", { position, codec: text }));
    await stream.saveSnapshot("second", { position, codec: text });
    await proxy.release();
    const { value } = await near.services.streams.getSnapshot({ name, linearizable: true });
    assert.equal(new TextDecoder().decode(value), "second");
  },
  async "a late commit doesn't undo a rewind"({ proxy, late, stream, near, name }) {
    const { streamId } = await stream.appendAll(ten);
    await proxy.holding("CommitCursor", () => late.cursor("c").commit(8, { streamId }));
    await near.services.consumers.setCursor({ stream: name, cursor: "c", offset: 2n });
    await proxy.release();
    assert.equal(await stream.cursor("c").get(), 2);
  },
  async "a late commit doesn't bring a cursor back"({ proxy, late, stream, near, name }) {
    const { streamId } = await stream.appendAll(ten);
    await proxy.holding("CommitCursor", () => late.cursor("c").commit(8, { streamId }));
    await near.services.consumers.deleteCursor({ stream: name, cursor: "c" });
    await proxy.release();
    assert.equal(await stream.cursor("c").get(), undefined);
  },
  ...Object.fromEntries(
    ["SetGroup", "ReceiveRecords"].map((method) => [
      `a worker's late ${method} doesn't bring a group back`,
      async (scene: Scene) => {
        const { proxy, late, stream, near, name } = scene;
        await stream.append("job", { close: true });
        await proxy.holding(method, () => late.work("g", () => {}, { deliveriesMax: 3 }));
        assert.equal(await nextOffsetOf(scene), 1n);
        await near.services.consumers.deleteGroup({ stream: name, group: "g" });
        await proxy.release();
        assert.equal(await nextOffsetOf(scene), undefined);
      },
    ]),
  ),

  async "a handle follows its name to a new stream"({ late, stream }) {
    await late.append("old");
    await stream.delete();
    await stream.appendAll(ten);
    assert.equal((await late.append("new")).offset, 10);
    await late.trim(8);
    await until(async () => (await late.describe())?.startOffset === 8);
    await late.delete();
    await late.create();
    assert.equal((await late.close()).nextOffset, 0);
  },
  async "rivals that change the same thing at once all succeed"({ late, far, name }) {
    await late.appendAll(ten);
    const { consumers } = far.services;
    await Promise.all(ten.map(({ value }) => late.fence(value)));
    const moved = await Promise.all(
      ten.map((_, at) => consumers.setCursor({ stream: name, cursor: "c", offset: BigInt(at) })),
    );
    assert.deepEqual(
      moved.map(({ cursor }) => Number(cursor?.offset)),
      [...ten.keys()],
    );
  },
};
