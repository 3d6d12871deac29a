import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { catalogueOf } from "../../../test/support/catalogue-of.ts";
import { streamEntry } from "../../../test/support/stream-entry.ts";
import type { MetaChange } from "../../catalogue/change.ts";
import { systemClock } from "../../host/clock.ts";
import { type Epochs, excludes, noEpochs } from "../../model/epochs.ts";
import type { Loss } from "../../model/loss-plan.ts";
import type { StreamCopy } from "../../peer/copies.ts";
import { OutcomeUnknownError } from "../../replica/replica-errors.ts";
import type { RecoveryRequest } from "../../routing/cluster-view.ts";
import { type ChosenVoters, noneChosen } from "../../wire/catalogue.ts";
import { checkCanBranch } from "../changes/feature-gate.ts";
import { AdminContext } from "../common/admin-context.ts";
import { recoverStreams } from "./stream-recovery.ts";
import { survey } from "./survey.ts";

const lostVoters = ["d/0d/0", "e/0e/0"];

interface FakeNode {
  isUp: boolean;
  /** How many surveys it misses, although it is up. */
  misses: number;
  isStarting?: boolean;
  disk: string;
  copies: StreamCopy[];
  epochs: Epochs;
}

/** Nodes d and e are down, and have no votes in the cluster. The last copy of s1 is on a, and that of the second stream on c. */
function clusterWith({ second = "s2" } = {}) {
  const node = (id: string, group?: number): FakeNode => {
    const replica = `${id}/0${id}/0`;
    const copy = { replica, voters: [replica, ...lostVoters], term: 3, endIndex: 10, endOffset: 9, isLed: false };
    return {
      isUp: id < "d",
      misses: 0,
      disk: `${id}/0${id}`,
      copies: group ? [{ ...copy, group }] : [],
      epochs: noEpochs,
    };
  };
  const nodes = { a: node("a", 1), b: node("b"), c: node("c", 2), d: node("d"), e: node("e") };
  const all = new Map(Object.entries(nodes));
  const state = {
    streams: [streamEntry(1, "s1", lostVoters, ["a", "d", "e"]), streamEntry(2, second, lostVoters, ["c", "d", "e"])],
    chosen: { ...noneChosen, removed: ["d", "e"] } as ChosenVoters,
    meta: { term: 1, log: { voters: ["a/0a/0", "b/0b/0", "c/0c/0"] } },
    index: 100,
    /** Runs after a node has stored higher epochs. */
    raised: (_node: string, _epochs: Epochs) => {},
  };
  /** The decisions and rewinds, in order. */
  const steps: string[] = [];
  const append = async (change: MetaChange) => {
    for (const { id, soleVoter } of change.kind === "placed" ? change.placements : []) {
      state.streams = state.streams.map((stream) =>
        stream.id === id && soleVoter ? { ...stream, soleVoter } : stream,
      );
      for (const holder of all.values()) {
        holder.copies = holder.copies.map((copy) => {
          if (copy.group !== id || copy.replica !== soleVoter?.replica) return copy;
          steps.push(`${id} continues on ${copy.replica} at ${copy.endOffset}`);
          return { ...copy, voters: [copy.replica], term: 1_000, endIndex: copy.endIndex + 2 };
        });
      }
    }
    return state.index++;
  };
  let nowMs = 0;
  const context = new AdminContext({
    clusterId: "c1",
    driver: { options: { node: "a" }, core: { group: () => state.meta } } as never,
    streams: {
      get catalogue() {
        return catalogueOf(state.streams, [], state.chosen);
      },
      meta: {
        async *batches() {},
        append,
        async chooseVoters(change: (chosen: ChosenVoters) => ChosenVoters) {
          state.chosen = change(state.chosen);
        },
      },
      async endDeletion(id: number) {
        state.streams = state.streams.filter((stream) => stream.id !== id);
      },
    } as never,
    nodes: {
      members: () => [...all].map(([id, { isUp }]) => ({ id, state: isUp ? "alive" : "dead" })) as never,
      onChange: () => () => {},
    },
    // Each wait takes no time.
    clock: {
      ...systemClock,
      monotonicMs: () => nowMs,
      after(ms, work) {
        nowMs += 10 * ms;
        return systemClock.after(0, work);
      },
    },
    rewindConsumers: async (ends) => void steps.push(`consumers move back to ${[...ends].map((end) => end.join("@"))}`),
    leadersChosen: () => {},
    askPushKeys: async () => [],
    askWhetherReads: async () => true,
    health: () => ({ kind: "serving" as const }),
    askHealthOf: async () => undefined,
    async copiesOf(id) {
      const asked = all.get(id);
      if (!asked?.isUp || asked.misses-- > 0) return undefined;
      return { disk: asked.disk, copies: asked.copies, epochs: asked.epochs, catalogueEnd: asked.isStarting ? 0 : 3 };
    },
    async raiseEpochs(id, { epochs }) {
      const asked = all.get(id);
      if (!asked?.isUp) throw new Error("it is down");
      asked.epochs = { held: epochs.held, required: Math.max(asked.epochs.required, epochs.required) };
      state.raised(id, epochs);
    },
  });
  const recover = async (accepted: RecoveryRequest["accepted"], lostNodes = ["d", "e"]) => {
    const { streams } = await recoverStreams(context, { lostNodes, accepted });
    return streams.map(({ name, node: at, isRecovered }) => `${name} on ${at}${isRecovered ? ", recovered" : ""}`);
  };
  const change = (holder: FakeNode, changed: Partial<StreamCopy>) => {
    holder.copies = holder.copies.map((copy) => ({ ...copy, ...changed }));
  };
  /** Runs once, between the first survey and the second. */
  const meanwhile = (work: () => void) => {
    state.raised = (id, { required }) => (id === "c" && required > 0 ? work() : undefined);
  };
  const isUnchanged = () => steps.length === 0 && [...all.values()].every(({ epochs }) => epochs.held === 0);
  return { context, nodes, state, steps, recover, change, meanwhile, isUnchanged };
}

const both = ["s1 on a, recovered", "s2 on c, recovered"];
const planOf = (...losses: Partial<Loss>[]) => ({
  subject: "c1",
  losses: losses.map((loss, at) => ({ id: at + 1, stream: "", from: 9, term: 3, ...loss })),
});

test("a preview changes nothing", async () => {
  const { recover, isUnchanged } = clusterWith();
  assert.deepEqual([await recover(undefined), isUnchanged()], [["s1 on a", "s2 on c"], true]);
});

test("the gate of a recovery stops at an older node, but not at one that doesn't answer", async () => {
  const { context } = clusterWith();
  const gate = (answer?: boolean) =>
    checkCanBranch(new AdminContext({ ...context.dependencies, askWhetherReads: async () => answer }));
  await gate(undefined);
  await assert.rejects(gate(false), /too old to pause it: b, c/);
});

describe("a plan", () => {
  test("can be repeated", async () => {
    const { recover, state } = clusterWith();
    assert.deepEqual([await recover(planOf({}, {})), await recover(planOf({}, {}))], [both, []]);
    // No replica may become the sole voter later, even if its folder is restored from an older snapshot.
    assert.deepEqual(state.streams[0]?.soleVoter, { replica: "", endIndex: 0, number: 2 });
  });

  test("allows a smaller loss", async () => {
    assert.deepEqual(await clusterWith().recover(planOf({ from: 5 }, {}, {})), both);
  });

  for (const [what, plan, why] of [
    ["another cluster", { ...planOf({}, {}), subject: "c2" }, /another cluster/],
    ["an unlisted stream", planOf({}), /doesn't list: records from offset 9 on of "s2"/],
    ["a shorter copy", planOf({ from: 10 }, {}), /of "s1"/],
    ["a copy of another term", planOf({ term: 4, from: 5 }, {}), /of "s1"/],
  ] as const) {
    test(`rejects ${what} before any change`, async () => {
      const { recover, isUnchanged } = clusterWith();
      await assert.rejects(recover(plan), why);
      assert.ok(isUnchanged());
    });
  }

  test("leaves a stream whose copy shrinks during the recovery", async () => {
    const { recover, nodes, change, meanwhile } = clusterWith();
    meanwhile(() => change(nodes.c, { endIndex: 5, endOffset: 4 }));
    assert.deepEqual(await recover("any"), ["s1 on a, recovered", "s2 on c"]);
  });
});

describe("a survey", () => {
  test("needs each node that is down to be named", async () => {
    const { recover, nodes, state, isUnchanged } = clusterWith();
    nodes.b.isUp = false;
    state.meta.log.voters = ["a/0a/0", "c/0c/0"];
    await assert.rejects(recover("any"), /disks that don't run, of these nodes: b/);
    assert.ok(isUnchanged());
  });

  test("needs a removed node that gossip has forgotten, but only once", async () => {
    const { recover, state, context } = clusterWith();
    state.chosen = { ...state.chosen, removed: ["d", "e", "x"] };
    await assert.rejects(recover("any"), /of these nodes: x/);
    assert.deepEqual(await recover("any", ["d", "e", "x"]), both);
    assert.deepEqual((await recoverStreams(context, { lostNodes: [], accepted: undefined })).down, ["d", "e"]);
  });

  test("asks for a node's earlier disk only once", async () => {
    const { recover, nodes, context } = clusterWith();
    Object.assign(nodes.e, { isUp: true, disk: "e/1e" });
    const { copies } = nodes.a;
    const missing = async () =>
      (await recoverStreams(context, { lostNodes: ["d"], accepted: undefined })).streams[0]?.missing;
    assert.deepEqual(await missing(), ["e"]);
    await recover("any");
    nodes.a.copies = copies.map((copy) => ({ ...copy, endIndex: 20 }));
    assert.deepEqual(await missing(), []);
  });

  test("waits for a node that is slow", async () => {
    const { recover, nodes } = clusterWith();
    nodes.c.misses = 3;
    assert.deepEqual(await recover(undefined), ["s1 on a", "s2 on c"]);
  });

  test("fails while a node is starting", async () => {
    const { recover, nodes } = clusterWith();
    nodes.b.isStarting = true;
    await assert.rejects(recover(undefined), /have not reported all their copies: b/);
  });

  test("is repeated after the exclusion", async () => {
    const { recover, nodes, change, meanwhile, steps } = clusterWith();
    meanwhile(() => change(nodes.c, { endIndex: 12, endOffset: 11 }));
    await recover("any");
    assert.ok(steps.includes("2 continues on c/0c/0 at 11"), `${steps}`);
  });

  test("chooses no second copy while the chosen node doesn't know of the decision", async () => {
    const { context, recover, nodes, state, steps } = clusterWith();
    nodes.b.copies = nodes.c.copies.map((copy) => ({ ...copy, replica: "b/0b/0", endIndex: 5 }));
    const { meta } = context.streams;
    const { append } = meta;
    meta.append = (change) => {
      if (change.kind === "branched") {
        // The catalogue grows beyond what the nodes have applied, and c restarts with a log that it doesn't list.
        state.streams = [...state.streams.slice(0, 2), streamEntry(9, "later", lostVoters, [])];
        nodes.c.copies = [];
      }
      return append(change);
    };
    await recover(planOf({ id: 1 }, { id: 2, stream: "s2" }));
    assert.deepEqual(
      steps.filter((step) => step.startsWith("2 continues")),
      [],
    );
  });

  test("decides nothing while a node that took part is silent", async () => {
    const { recover, nodes, state, steps } = clusterWith();
    Object.assign(nodes.e, {
      isUp: true,
      disk: "e/1e",
      copies: [{ ...nodes.a.copies[0], replica: "e/1e/0", endIndex: 11 }],
    });
    state.raised = (id, { required }) => Object.assign(nodes.e, { isUp: id !== "e" || required === 0 });
    assert.deepEqual([await recover("any"), steps], [["s1 on e", "s2 on c"], []]);
  });

  test("rejects the name of a node that has lost nothing", async () => {
    await assert.rejects(clusterWith().recover(undefined, ["b"]), /node "b" is running and still has its data/);
  });
});

describe("the exclusion", () => {
  test("is in force on all nodes before a stream resumes", async () => {
    const { recover, nodes, state, steps } = clusterWith();
    state.raised = () => assert.deepEqual(steps, []);
    await recover("any");
    for (const { epochs } of [nodes.a, nodes.b, nodes.c]) assert.ok(excludes(epochs, nodes.d.epochs));
  });

  test("never excludes a node that takes part", async () => {
    const { recover, nodes, state } = clusterWith();
    state.raised = () => Object.assign(nodes.c, { isUp: false });
    await assert.rejects(recover("any"), /node "c" has not recorded the recovery/);
    assert.ok(!excludes(nodes.a.epochs, nodes.c.epochs));
  });

  test("covers a folder that took part in an aborted attempt", async () => {
    const { recover, nodes, state } = clusterWith();
    state.raised = () => Object.assign(nodes.c, { isUp: false });
    await assert.rejects(recover("any"));
    state.raised = () => {};
    // Only b has stored the epoch, and then its host fails.
    Object.assign(nodes.a, { epochs: noEpochs });
    Object.assign(nodes.c, { isUp: true });
    Object.assign(nodes.b, { isUp: false });
    state.meta.log.voters = ["a/0a/0", "c/0c/0"];
    await recover("any", ["b", "d", "e"]);
    assert.ok(excludes(nodes.a.epochs, nodes.b.epochs));
  });

  test("makes a later survey ignore an excluded folder", async () => {
    const { recover, nodes, context } = clusterWith();
    await recover("any");
    nodes.b.epochs = noEpochs;
    assert.ok((await recoverStreams(context, { lostNodes: [], accepted: undefined })).down.includes("b"));
  });

  test("is void if another node may have led meanwhile", async () => {
    const { recover, state, meanwhile, steps } = clusterWith();
    meanwhile(() => state.meta.term++);
    await assert.rejects(recover("any"), /leader of the cluster has changed/);
    assert.deepEqual(steps, []);
  });
});

test("the report shows a copy as it was before it resumed", async () => {
  const { context, nodes, change } = clusterWith();
  const { copiesOf } = context.dependencies;
  let isWriting = true;
  Object.assign(context.dependencies, {
    async copiesOf(node: string) {
      if (node === "c" && nodes.c.copies[0]?.term === 1_000) {
        // While its log is closed, the copy reports the chosen end.
        change(nodes.c, { endIndex: isWriting ? 10 : 12 });
        isWriting = false;
      }
      return await copiesOf(node, [], { start: 0, end: 3 });
    },
  });
  const { streams } = await recoverStreams(context, { lostNodes: ["d", "e"], accepted: "any" });
  assert.deepEqual([streams[1]?.lost, streams[1]?.term, streams[1]?.isRecovered], [["d", "e"], 3, true]);
});

test("a corrupt copy is reported, and not chosen", async () => {
  const { recover, nodes, change } = clusterWith();
  change(nodes.c, { isCorrupt: true });
  assert.deepEqual(await recover("any"), ["s1 on a, recovered", "s2 on c"]);
});

test("a recovery that loses the leader says that it is unfinished", async (t) => {
  const { recover, context } = clusterWith();
  const { mock } = t.mock.method(context.streams.meta, "append");
  mock.mockImplementationOnce(() => Promise.reject(new OutcomeUnknownError("the leader has changed")), 3);
  await assert.rejects(recover("any"), { message: /Cannot finish/, todo: /branches/ });
});

test("consumers move back after `_consumers` is recovered, and before their stream is", async () => {
  const { recover, steps } = clusterWith({ second: "_consumers" });
  await recover("any");
  assert.deepEqual(steps, ["2 continues on c/0c/0 at 9", "consumers move back to 1@9", "1 continues on a/0a/0 at 9"]);
});

test("streams are recovered although `_consumers` has no copy left", async () => {
  const { recover, nodes, steps } = clusterWith({ second: "_consumers" });
  nodes.c.copies = [];
  await recover("any");
  assert.deepEqual(steps, ["1 continues on a/0a/0 at 9"]);
});

test("a stream whose deletion waited for a leader is deleted", async () => {
  const { recover, state } = clusterWith();
  state.streams = state.streams.map((stream) => ({ ...stream, isDeleting: stream.id === 2 }));
  assert.deepEqual([await recover(planOf({})), state.streams.length], [["s1 on a, recovered"], 1]);
});

describe("a recovery among many streams", () => {
  test("lists a limited number, says how many are left, and recovers those with the next plan", async () => {
    const { context } = clusterWith();
    const run = async (accepted: RecoveryRequest["accepted"]) => {
      const { streams, unlisted } = await recoverStreams(context, { lostNodes: ["d", "e"], accepted }, 1);
      return [...streams.map(({ name, isRecovered }) => `${name} ${isRecovered}`), unlisted];
    };
    assert.deepEqual(await run(undefined), ["s1 false", 1]);
    assert.deepEqual(await run("any"), ["s1 true", "s2 false", 1]);
    assert.deepEqual(await run("any"), ["s2 true", 0]);
  });

  test("excludes no disk that only an unlisted stream needs", async () => {
    const { context, nodes, change, isUnchanged } = clusterWith();
    change(nodes.c, { voters: ["c/0c/0", "b/99/0", "d/0d/0"] });
    const recovery = recoverStreams(context, { lostNodes: ["d", "e"], accepted: "any" }, 1);
    await assert.rejects(recovery, /disks that don't run, of these nodes: b/);
    assert.equal(isUnchanged(), true);
  });

  test("asks about 10,000 streams at a time, and distrusts a node that stops in between", async () => {
    const { context, nodes, state } = clusterWith();
    const entry = state.streams[0] ?? assert.fail();
    const catalogue = catalogueOf(
      Array.from({ length: 10_001 }, (_, at) => ({
        ...entry,
        id: at + 1,
        creation: { ...entry.creation, name: `s${at}` },
      })),
      [],
      state.chosen,
    );
    Object.defineProperty(context.streams, "catalogue", { value: catalogue });
    const parts: number[][] = [];
    const { late } = await survey(context, {}, (_, { start, end }) => {
      parts.push([start, end]);
      nodes.c.isUp = false;
    });
    assert.deepEqual(
      { parts, late },
      {
        parts: [
          [0, 10_001],
          [10_001, Number.POSITIVE_INFINITY],
        ],
        late: ["c"],
      },
    );
  });
});
