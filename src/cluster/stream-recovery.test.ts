import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { catalogueOf } from "../../test/support/catalogue-of.ts";
import { systemClock } from "../host/clock.ts";
import type { NodeCopies, StreamCopy } from "../peer/copies.ts";
import { OutcomeUnknownError } from "../replica/replica-errors.ts";
import type { Placement, SoleVoter, StoredStream } from "../wire/catalogue.ts";
import { AdminContext } from "./admin-context.ts";
import { recoverStreams } from "./stream-recovery.ts";

const lostNodes = ["d", "e"];
const emptyDisks = new Map(["d", "e"].map((node): [string, NodeCopies] => [node, { disk: `${node}/new`, copies: [] }]));

/**
 * A cluster whose nodes d and e came back with empty disks. The last copy of s1 is on a, and that of s2 on c.
 * @param answers Scripted responses of c, one for each call. When they run out, c responds normally.
 */
function clusterWith(
  answers: readonly (((copy: StreamCopy) => NodeCopies | undefined) | undefined)[],
  {
    known = (_node?: string): boolean => true,
    disks = emptyDisks,
    deleting = "",
    second = "s2",
    secondOn = "c",
    dead = [] as string[],
  } = {},
) {
  const left = [...answers];
  let streams = ["a", secondOn].map(
    (node, i): StoredStream => ({
      id: i + 1,
      createdMicros: 0,
      nodes: [node, ...lostNodes],
      isDeleting: node === deleting,
      creation: { name: i === 0 ? "s1" : second, startOffset: 0, checkpoint: new Uint8Array(0) },
    }),
  );
  const decided = new Map<number, SoleVoter>();
  const soleVoters = new Set<string>();
  const copyOn = (node: string): StreamCopy => {
    const group = node === "a" ? 1 : 2;
    const replica = `${node}/disk/0`;
    const isSoleVoter = soleVoters.has(replica);
    const voters = isSoleVoter ? [replica] : [replica, "d/old/0", "e/old/0"];
    return { group, replica, voters, term: 3, endIndex: 10, endOffset: 9, isLed: isSoleVoter };
  };
  const answer = (node: string): NodeCopies => ({ disk: `${node}/disk`, copies: [copyOn(node)] });
  const rewinds: unknown[] = [];
  const context = new AdminContext({
    driver: { options: { node: "a" }, core: { group: () => undefined } } as never,
    streams: {
      get catalogue() {
        return catalogueOf(streams);
      },
      meta: {
        async *batches() {},
        chooseVoters: async () => {},
        async append({ placements = [] }: { readonly placements?: readonly Placement[] }) {
          for (const { id, soleVoter } of placements) {
            if (soleVoter === undefined) continue;
            decided.set(id, soleVoter);
            soleVoters.add(soleVoter.replica);
            streams = streams.map((stream) => (stream.id === id ? { ...stream, soleVoter } : stream));
          }
        },
      },
      async endDeletion(id: number) {
        streams = streams.filter((stream) => stream.id !== id);
      },
    } as never,
    nodes: {
      members: () =>
        ["a", "c", ...lostNodes]
          .filter(known)
          .map((id) => ({ id, state: dead.includes(id) ? "dead" : "alive" })) as never,
      onChange: () => () => {},
    },
    clock: systemClock,
    rewindConsumers: async (ends) => void rewinds.push({ ends: [...ends], decided: [...decided.keys()] }),
    leadersChosen: () => {},
    askPushKeys: async () => [],
    askWhetherReads: async () => true,
    health: () => ({ kind: "serving" as const }),
    askHealthOf: async () => undefined,
    async copiesOf(node) {
      if (dead.includes(node)) return undefined;
      const first = node === "c" ? left.shift() : undefined;
      return first ? first(copyOn(node)) : (disks.get(node) ?? answer(node));
    },
  });
  return { context, decided, rewinds, names: () => streams.map(({ creation }) => creation.name) };
}

describe("streams that lost a majority are all recovered", () => {
  const led = (copy: StreamCopy): NodeCopies => ({ disk: "c/disk", copies: [{ ...copy, isLed: true }] });
  const silent = () => undefined;
  const blank = (copy: StreamCopy) => led({ ...copy, term: 0, endIndex: 1, endOffset: 0 });
  const cases = [
    { name: "when the copy that continues was empty at first", answers: [blank] },
    { name: "when a leader has not noticed the loss yet", answers: [led, led, led] },
    { name: "when a node that is up did not answer at once", answers: [silent, silent] },
    { name: "when a node stops answering after the first scan", answers: [led, silent, led] },
  ];
  for (const { name, answers } of cases) {
    test(name, async () => {
      const { context, decided } = clusterWith(answers);
      const recovered = await recoverStreams(context, lostNodes, true);
      // From now on no replica may become the sole voter, even if its folder is restored from an older snapshot.
      const done = { replica: "", endIndex: 0, number: 2 };
      assert.deepEqual([decided.get(1), decided.get(2)], [done, done]);
      assert.deepEqual(
        recovered.map(({ name: stream, node, isRecovered }) => [stream, node, isRecovered]),
        [
          ["s1", "a", true],
          ["s2", "c", true],
        ],
      );
    });
  }
});

test("a copy that is rebuilt during the recovery is reported as lost", async () => {
  const rebuilt = (copy: StreamCopy): NodeCopies => {
    const replica = "c/disk/1";
    const isLed = decided.has(2);
    const voters = isLed ? [replica] : copy.voters;
    return { disk: "c/disk", copies: [{ ...copy, replica, voters, term: 0, endIndex: 1, endOffset: 0, isLed }] };
  };
  const { context, decided } = clusterWith([undefined, ...Array(100).fill(rebuilt)]);
  const [, second] = await recoverStreams(context, lostNodes, true);
  assert.deepEqual([second?.node, second?.endOffset, second?.isRecovered], [undefined, 0, true]);
});

test("a corrupt copy is reported, and not chosen", async () => {
  const corrupt = (copy: StreamCopy): NodeCopies => ({ disk: "c/disk", copies: [{ ...copy, isCorrupt: true }] });
  const { context, decided } = clusterWith(Array(100).fill(corrupt));
  const [, second] = await recoverStreams(context, lostNodes, true);
  assert.deepEqual([second?.isCorrupt, second?.isRecovered, [...decided.keys()]], [true, false, [1]]);
});

test("a recovery that loses the leader says that it is unfinished", async (t) => {
  const { context, decided } = clusterWith([]);
  const { mock } = t.mock.method(context.streams.meta, "append");
  mock.mockImplementationOnce(() => Promise.reject(new OutcomeUnknownError("the leader has changed")), 3);
  await assert.rejects(recoverStreams(context, lostNodes, true), { message: /Cannot finish/, todo: /branches/ });
  assert.equal(decided.get(1)?.replica, "a/disk/0");
});

test("consumers move back after `_consumers` is recovered, and before their stream is", async () => {
  const { context, rewinds } = clusterWith([], { second: "_consumers" });
  await recoverStreams(context, lostNodes, true);
  assert.deepEqual(rewinds, [{ ends: [[1, 9]], decided: [2] }]);
});

test("streams are recovered although `_consumers` has no copy left", async () => {
  const noCopy = Array.from({ length: 100 }, () => (): NodeCopies => ({ disk: "c/disk", copies: [] }));
  const { context, rewinds } = clusterWith(noCopy, { second: "_consumers", secondOn: "d", dead: lostNodes });
  const recovered = await recoverStreams(context, lostNodes, true);
  assert.deepEqual([recovered.find(({ name }) => name === "s1")?.isRecovered, rewinds], [true, []]);
});

test("a stream whose deletion waited for a leader is deleted", async () => {
  const { context, names } = clusterWith([], { deleting: "c" });
  const recovered = await recoverStreams(context, lostNodes, true);
  assert.deepEqual([names(), recovered.map(({ name }) => name)], [["s1"], ["s1"]]);
});

test("recovery waits for a stream whose new copy doesn't exist yet", async () => {
  const none = (): NodeCopies => ({ disk: "c/disk", copies: [] });
  const { context, decided } = clusterWith([undefined, none, none]);
  const recovered = await recoverStreams(context, lostNodes, true);
  assert.deepEqual([...decided.keys()].sort(), [1, 2]);
  assert.ok(recovered.every(({ isRecovered }) => isRecovered));
});

test("nothing is decided while a node that was running misses an answer", async () => {
  let early: number[] | undefined;
  const missed = () => {
    early = [...decided.keys()];
    return undefined;
  };
  const { context, decided } = clusterWith([undefined, missed, missed]);
  await recoverStreams(context, lostNodes, true);
  assert.deepEqual([early, decided.size], [[], 2]);
});

test("a live node doesn't count as lost before gossip knows it", async () => {
  const beginMs = performance.now();
  const known = (node?: string) => node !== "d" || performance.now() > beginMs + 300;
  const disks = new Map(lostNodes.map((node): [string, NodeCopies] => [node, { disk: `${node}/old`, copies: [] }]));
  const { context } = clusterWith([], { known, disks });
  await assert.rejects(recoverStreams(context, ["d"], true), /node "d" is running and still has its data/);
});
