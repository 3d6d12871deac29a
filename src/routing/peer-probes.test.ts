import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { LeaderRoute } from "./leader-route.ts";
import { PeerProbes } from "./peer-probes.ts";
import { itself, NoResponseError, type PeerCallOptions } from "./peers.ts";
import { notLeader } from "./rejections.ts";
import { RemoteView } from "./remote-view.ts";
import { routeContext, ScriptedGroup } from "./testdata/scripted-route.ts";

const label = { what: "Cannot use the stream", stream: "s" };

/** @param delaysMs By peer. */
function start(delaysMs: Record<string, number | "silent" | undefined>) {
  const clock = new ManualClock();
  const pinged: string[] = [];
  const probes = new PeerProbes({
    clock,
    apiUrl: () => "own",
    peers: () =>
      Object.keys(delaysMs).map((id) => ({ id, mayBeUp: id !== "dead", isVoter: !id.startsWith("observer") })),
    ping(node) {
      pinged.push(node);
      const delayMs = delaysMs[node];
      return delayMs === "silent" ? new Promise(() => {}) : Promise.resolve(delayMs);
    },
  });
  const pass = async (ms: number) => {
    await new Promise(setImmediate);
    await clock.pass(ms);
  };
  return { probes, pinged, pass };
}

/** Node a never responds. */
function ask(node: string, { signal }: PeerCallOptions): Promise<string> {
  if (node !== "a") return Promise.resolve(node);
  return new Promise((_, reject) => signal.addEventListener("abort", () => reject(new NoResponseError("aborted"))));
}

test("one ping of each peer tells all callers whether the node is cut off, or a peer is behind", async () => {
  for (const [a, b, expected] of [
    [0, 0, ["good", "good", false]],
    [0, 500, ["good", "good", true]],
    [0, undefined, ["good", "good", false]],
    [0, "silent", ["good", "peer_silent", true]],
    ["silent", "silent", ["cut_off", "cut_off", true]],
  ] as const) {
    const { probes, pinged, pass } = start({ a, b });
    const contacts = Promise.all([probes.contact("own"), probes.contact("balancer")]);
    await pass(1_000);
    assert.deepEqual(pinged, ["a", "b"]);
    assert.deepEqual([...(await contacts), probes.isAnyBehind()], expected);
  }
});

test("only voters decide whether a node is cut off", async () => {
  for (const [voters, observers, expected] of [
    [0, "silent", ["good", "peer_silent"]],
    ["silent", 0, ["cut_off", "cut_off"]],
  ] as const) {
    const { probes, pass } = start({ a: voters, observer1: observers, observer2: observers });
    const contacts = Promise.all([probes.contact("own"), probes.contact("balancer")]);
    await pass(1_000);
    assert.deepEqual(await contacts, expected);
  }
});

test("a dead host makes the clients of a load balancer repeat their calls only for a minute", async () => {
  const { probes, pass } = start({ a: 0, dead: "silent" });
  for (const expected of ["peer_silent", "good"]) {
    const contact = probes.contact("balancer");
    await pass(1_000);
    assert.equal(await contact, expected);
    await pass(60_000);
  }
});

test("a node without a copy leaves a silent leader before gossip does, but only for a successor", async () => {
  const { probes, pass } = start({ a: "silent", b: 0 });
  let isElected = false;
  const confirm = async () => (isElected ? 1 : Promise.reject(notLeader(label, undefined)));
  const route = new LeaderRoute({ ...routeContext({ confirm }, ["a", "b"]), probes }, new ScriptedGroup(false), itself);
  const signals: AbortSignal[] = [];
  const there = (node: string, options: PeerCallOptions) => {
    signals.push(options.signal);
    return ask(node, options);
  };
  const led = route.lead({ label, here: async () => "here", there, repeats: true });
  await pass(3_000);
  assert.equal(signals[0]?.aborted, false);
  isElected = true;
  await pass(500);
  assert.equal(signals[0]?.aborted, true);
  assert.equal(await led, "b");
});

test("a node without a copy reads a live stream elsewhere when its source is silent", async () => {
  const { probes, pass } = start({ a: "silent", b: 0 });
  const context = { ...routeContext({}, ["a", "b"]), probes };
  const view = new RemoteView(
    context,
    { name: "s", id: 7 },
    { losses: 0, recordsLost() {}, pinned: <T>(work: Promise<T>) => work },
    true,
  );
  const read = view.ask(label, ask, itself);
  assert.equal(await Promise.race([read, pass(1_500)]), "b");
});
