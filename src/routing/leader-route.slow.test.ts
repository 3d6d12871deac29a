import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { until } from "../../test/support/until.ts";
import { sleep } from "../base/sleep.ts";
import { TailraceError } from "../model/errors.ts";
import { ClosedError, NotLeaderError, OutcomeUnknownError, RejectedError } from "../replica/replica-errors.ts";
import { streamNotFound } from "../stream/stream-errors.ts";
import type { Routing } from "../stream/types.ts";
import { LeaderRoute } from "./leader-route.ts";
import { NoResponseError, type PeerCallOptions, UnreachableError } from "./peers.ts";
import { notLeader, outcomeUnknown } from "./rejections.ts";
import { quickLimits, Responses, routeContext, ScriptedGroup, ScriptedMembers } from "./testdata/scripted-route.ts";
import { Waits } from "./waits.ts";

const label = { what: 'Cannot append to stream "s"', stream: "s" };

interface Fixture {
  readonly group: ScriptedGroup;
  readonly answers: Responses;
  elapsedMs(): number;
  pass(ms: number): Promise<void>;
  lead(options?: {
    repeats?: boolean;
    isRead?: boolean;
    routing?: Routing;
    here?: () => Promise<string>;
  }): Promise<string>;
}

function setUp(holders: readonly string[] = [], isHeld = true): Fixture {
  const group = new ScriptedGroup(isHeld);
  const answers = new Responses();
  const context = routeContext({}, holders);
  const notHere = () => Promise.reject(new NotLeaderError(7, null));
  return {
    group,
    answers,
    elapsedMs: () => context.clock.monotonicMs(),
    pass: (ms) => sleep(context.clock, ms),
    lead: ({ repeats = true, isRead = false, routing = "pass_on", here = notHere } = {}) =>
      new LeaderRoute(context, group, { address: "", routing }).lead({
        label: { ...label, isRead },
        here,
        there: answers.ask,
        repeats,
      }),
  };
}

const say = (text: string) => () => Promise.resolve(text);
const fail = (error: Error) => () => Promise.reject(error);
const redirectTo = (to: string | undefined) =>
  fail(notLeader(label, to === undefined ? undefined : { nodeId: to, url: "" }));

describe("a request for a leader", () => {
  test("carries its client's stamp, or else the last one that this node has from the leader", async () => {
    const context = routeContext({}, ["leader"]);
    const sent: (string | undefined)[] = [];
    let current = "first";
    const there = async (_: string, { stamp }: PeerCallOptions) => {
      sent.push(stamp);
      if (stamp !== current)
        throw new TailraceError("stale_stamp", { what: "Cannot", why: "late", todo: "Again" }, { stamp: current });
    };
    const lead = (stamp?: string) =>
      new LeaderRoute(context, new ScriptedGroup(false), { address: "", stamp }).lead({
        label,
        here: assert.fail,
        there,
        repeats: true,
      });
    await lead();
    await lead();
    current = "second";
    // Only the client knows whether its call is still open.
    await assertRejectsWith(lead("first"), { reason: "stale_stamp" });
    assert.deepEqual(sent, ["0", "first", "first", "first"]);
  });

  test("goes to the expected leader of a new stream only if it can be repeated", async () => {
    for (const repeats of [true, false]) {
      const { group, answers, lead } = setUp(repeats ? ["other", "first"] : ["first", "other"]);
      answers.of("first", say("first")).of("other", say("other"));
      const response = lead({ repeats });
      group.expect("first");
      assert.equal(await response, repeats ? "first" : "other");
    }
  });

  test("stays at the first voter of a new stream while the votes are slow", async () => {
    const { group, answers, lead, pass } = setUp(["here", "b", "c"]);
    Object.assign(group.replica ?? {}, { isNew: true });
    const response = lead({ repeats: false, here: say("here") });
    await pass(250);
    group.lead();
    assert.deepEqual([await response, answers.asked], ["here", []]);
  });

  test("waits for the next leader if the leader's log is corrupt, unless that is the only replica", async () => {
    const corrupt = fail(new TailraceError("damaged", { what: "Cannot append", why: "bit rot", todo: "Repair it" }));
    const replicated = setUp(["a", "b", "c"]);
    replicated.group.lead();
    const attempts = [corrupt, say("done")];
    assert.equal(await replicated.lead({ repeats: false, here: () => (attempts.shift() ?? corrupt)() }), "done");
    await assert.rejects(replicated.lead({ here: corrupt }), { reason: "not_ready", message: /bit rot/ });
    const single = setUp(["a"]);
    single.group.lead();
    await assert.rejects(single.lead({ here: corrupt }), { reason: "damaged" });
  });

  test("fails with the leader's own error if the archive is the cause", async () => {
    for (const reason of ["damaged", "not_ready"] as const) {
      const words = { what: "Cannot read", why: "an object is missing", todo: "Check the archive" };
      const error = new TailraceError(reason, words, { needsArchive: true });
      const { group, answers, lead } = setUp(["a", "b", "c"]);
      group.follow("a");
      answers.of("a", fail(error));
      await assert.rejects(lead({ isRead: true }), error);
      group.lead();
      await assert.rejects(lead({ isRead: true, here: fail(error) }), error);
    }
  });

  test("is served locally if this node leads", async () => {
    const { group, answers, lead } = setUp();
    group.lead();
    assert.equal(await lead({ here: say("done here") }), "done here");
    assert.deepEqual(answers.asked, []);
  });

  test("goes to the node that is known to lead", async () => {
    const { group, answers, lead } = setUp();
    group.follow("a");
    answers.of("a", say("done"));
    assert.equal(await lead({ repeats: false }), "done");
  });

  test("follows the leader hint in a rejection", async () => {
    const { group, answers, lead } = setUp();
    group.follow("a");
    answers.of("a", redirectTo("b")).of("b", say("done by b"));
    assert.equal(await lead({ repeats: false }), "done by b");
    assert.deepEqual(answers.asked, ["a", "b"]);
  });

  test("ignores a hint that names this node if it does not have the stream", async () => {
    const { answers, lead } = setUp(["a"], false);
    answers.of("a", redirectTo("here")).of("a", say("done by a"));
    assert.equal(await lead({ here: fail(new Error("a log would be made")), repeats: false }), "done by a");
    assert.deepEqual(answers.asked, ["a", "a"]);
  });

  test("caches the leaders of at most streams_max streams", async () => {
    const context = routeContext({}, ["a"], { ...quickLimits, streamsMax: 2 });
    for (const id of [1, 2, 1, 3]) {
      const group = { id, replica: undefined, gone: () => streamNotFound("s") };
      const route = new LeaderRoute(context, group, { address: "" });
      await route.lead({ label, here: fail(new NotLeaderError(id, null)), there: say("done"), repeats: true });
    }
    assert.deepEqual([...context.leaders.keys()], [1, 3]);
  });

  test("that is rejected locally follows the hint", async () => {
    const { group, answers, lead } = setUp();
    group.lead();
    answers.of("b", say("done by b"));
    assert.equal(await lead({ here: fail(new NotLeaderError(7, "b/00/0")), repeats: false }), "done by b");
  });

  test("requests a leader, and waits for it", async () => {
    const { group, lead } = setUp();
    const led = lead({ here: say("done") });
    assert.equal(group.leaderRequests, 1);
    group.lead();
    assert.equal(await led, "done");
  });

  test("is retried if the first attempt had no effect", async () => {
    for (const error of [new UnreachableError("down"), notLeader(label, undefined)]) {
      const { group, answers, lead } = setUp();
      group.follow("a");
      answers.of("a", fail(error)).of("a", say("done"));
      assert.equal(await lead({ repeats: false }), "done");
    }
  });

  test("can be served locally after an attempt on another node", async () => {
    const { group, answers, lead } = setUp();
    group.follow("a");
    answers.of("a", () => {
      group.lead();
      return Promise.reject(new UnreachableError("down"));
    });
    assert.equal(await lead({ here: say("done here"), repeats: false }), "done here");
  });

  test("tries the nodes that hold the stream if this one doesn't", async () => {
    const { answers, lead } = setUp(["a", "b"], false);
    answers.of("b", say("done by b"));
    assert.equal(await lead({ repeats: false }), "done by b");
    assert.deepEqual(answers.asked, ["a", "b"]);
    answers.of("b", say("again"));
    assert.equal(await lead({ repeats: false }), "again");
    assert.deepEqual(answers.asked, ["a", "b", "b"], "the last known leader is asked first");
  });

  test("gives up in time, and reports that nothing was written", async () => {
    const { lead, elapsedMs } = setUp();
    await assertRejectsWith(lead(), {
      reason: "not_ready",
      message: /the stream had no leader for 300 ms \(the limit leader_max_wait_ms\)/,
      facts: { fate: "nothing_written", stream: "s", retryAfterMs: 200 },
    });
    assert.ok(elapsedMs() >= quickLimits.leaderMaxWaitMs);
  });

  test("goes to a leader that was elected while an unreachable one used up the time", async () => {
    const { group, answers, lead, pass } = setUp();
    group.follow("a");
    answers.of("b", say("done by b")).of("a", async () => {
      group.follow("b");
      await pass(quickLimits.leaderMaxWaitMs);
      throw new UnreachableError("no answer");
    });
    assert.equal(await lead({ repeats: false }), "done by b");
  });

  test("fails with the leader's rejection", async () => {
    const { group, answers, lead } = setUp();
    group.follow("a");
    const limit = new TailraceError(
      "limit",
      { what: "Cannot", why: "too much", todo: "Wait" },
      { fate: "nothing_written" },
    );
    answers.of("a", fail(limit));
    await assertRejectsWith(lead(), { reason: "limit", facts: { fate: "nothing_written" } });
    assert.deepEqual(answers.asked, ["a"]);
  });

  test("reports a closed stream only once that is committed", async () => {
    const { group, lead } = setUp();
    group.lead();
    await assertRejectsWith(lead({ here: fail(new ClosedError(7, 4)) }), {
      reason: "stream_not_found",
      facts: { fate: "nothing_written" },
    });
    assert.equal(group.awaitedIndex, 3);
  });
});

describe("a lost response", () => {
  const losses = [new NoResponseError("cut"), outcomeUnknown(label)];

  test("leaves a request that is not idempotent with an unknown outcome, and it is not retried", async () => {
    for (const loss of losses) {
      const { group, answers, lead } = setUp();
      group.follow("a");
      answers.of("a", fail(loss)).of("a", say("twice"));
      await assertRejectsWith(lead({ repeats: false }), {
        reason: "fate_unknown",
        facts: { fate: "unknown", stream: "s" },
      });
      assert.deepEqual(answers.asked, ["a"]);
    }
  });

  test("leads to a retry of an idempotent request", async () => {
    for (const loss of losses) {
      const { group, answers, lead } = setUp();
      group.follow("a");
      answers.of("a", fail(loss)).of("a", say("once"));
      assert.equal(await lead(), "once");
      assert.deepEqual(answers.asked, ["a", "a"]);
    }
  });

  test("makes the outcome unknown in all later errors", async () => {
    const { group, answers, lead } = setUp();
    group.follow("a");
    const fenced = new TailraceError(
      "fenced",
      { what: "Cannot", why: "no", todo: "Stop" },
      { fate: "nothing_written" },
    );
    answers.of("a", fail(new NoResponseError("cut"))).of("a", fail(fenced));
    await assertRejectsWith(lead(), { reason: "fenced", message: /^Cannot: no$/, facts: { fate: "unknown" } });
  });

  test("leaves no unknown outcome for a read", async () => {
    for (const routing of ["pass_on", "forwarded"] as const) {
      const { group, answers, lead } = setUp();
      if (routing === "forwarded") group.lead();
      else group.follow("a");
      for (let tries = 0; tries < 100; tries++) answers.of("a", fail(new NoResponseError("cut")));
      const here = fail(new OutcomeUnknownError("the node stopped"));
      const facts = { fate: "nothing_written", retryAfterMs: 200 } as const;
      await assertRejectsWith(lead({ isRead: true, routing, here }), { reason: "not_ready", facts });
    }
  });

  test("leaves the outcome unknown if no node responds in time", async () => {
    const { group, answers, lead } = setUp();
    group.follow("a");
    answers.of("a", fail(new NoResponseError("cut")));
    await assertRejectsWith(lead(), { reason: "fate_unknown", facts: { fate: "unknown" } });
  });

  test("is not awaited once another node leads", async () => {
    const { group, answers } = setUp();
    group.follow("a");
    const context = routeContext({});
    answers.of("b", say("done by b"));
    const there = (node: string, { signal }: { signal: AbortSignal }) => {
      if (node !== "a") return answers.ask(node);
      return new Promise<string>((_, reject) => {
        signal.addEventListener("abort", () => reject(new NoResponseError("given up")));
        group.follow("b");
      });
    };
    const route = new LeaderRoute(context, group, { address: "" });
    const here = say("here");
    assert.equal(await route.lead({ label, here, there, repeats: true }), "done by b");
    assert.deepEqual(answers.asked, ["b"]);
  });

  test("is not awaited by a node that stops", async () => {
    const { group } = setUp();
    group.follow("a");
    const context = routeContext({});
    const there = (_: string, { signal }: { signal: AbortSignal }) =>
      new Promise<string>((_resolve, reject) => {
        signal.addEventListener("abort", () => reject(new NoResponseError("given up")));
        context.waits.end();
      });
    const route = new LeaderRoute(context, group, { address: "" });
    const led = route.lead({ label, here: say("here"), there, repeats: false });
    await assertRejectsWith(led, { reason: "fate_unknown", facts: { fate: "unknown" } });
    group.follow(undefined);
    const later = route.lead({ label, here: say("here"), there: fail(new Error("it is not asked")), repeats: false });
    await assertRejectsWith(later, { reason: "not_ready", facts: { fate: "nothing_written" } });
  });

  test("of the local log times out when no leader is known any more", async () => {
    const { group, lead } = setUp();
    group.lead();
    const never = () => {
      group.follow(undefined);
      return new Promise<string>(() => {});
    };
    await assertRejectsWith(lead({ here: never, repeats: false }), {
      reason: "fate_unknown",
      facts: { fate: "unknown" },
    });
  });

  test("is handled the same way locally: only an append that certainly had no effect is retried", async () => {
    const { group, lead } = setUp();
    group.lead();
    const lost = fail(new OutcomeUnknownError("the node stopped"));
    await assertRejectsWith(lead({ here: lost, repeats: false }), { reason: "fate_unknown" });
    let tries = 0;
    const second = () => {
      tries += 1;
      return tries === 1
        ? Promise.reject(new RejectedError("a later leader replaced the batch before it was committed"))
        : Promise.resolve("done");
    };
    assert.equal(await lead({ here: second, repeats: false }), "done");
  });
});

describe("a leader that stops responding", () => {
  /** A node without the stream, which has cached `a` as the leader. Then `a` never responds, and `b` leads. */
  const scene = () => {
    const members = new ScriptedMembers();
    const context = routeContext({}, ["a", "b"], quickLimits, members);
    context.leaders.set(7, "a");
    const asked: string[] = [];
    const there = (node: string, { signal }: { signal: AbortSignal }) => {
      asked.push(node);
      if (node === "b") return Promise.resolve("done by b");
      return new Promise<string>((_, reject) =>
        signal.addEventListener("abort", () => reject(new NoResponseError("cut"))),
      );
    };
    const route = new LeaderRoute(context, new ScriptedGroup(false), { address: "" });
    return { members, asked, lead: () => route.lead({ label: request, here: say("here"), there, repeats: true }) };
  };
  const request = label;

  test("isn't awaited by a node without the stream", async () => {
    const { members, asked, lead } = scene();
    const led = lead();
    await until(() => asked.length === 1);
    members.fallSilent("a");
    assert.equal(await led, "done by b");
    assert.deepEqual(asked, ["a", "b"]);
  });

  test("isn't asked by a node without the stream", async () => {
    const { members, asked, lead } = scene();
    members.fallSilent("a");
    assert.equal(await lead(), "done by b");
    assert.deepEqual(asked, ["b"]);
  });

  test("isn't asked even if another node still names it", async () => {
    const { group, answers } = setUp([], false);
    const members = new ScriptedMembers();
    members.fallSilent("a");
    answers.of("b", redirectTo("a")).of("b", say("done by b"));
    const route = new LeaderRoute(routeContext({}, ["a", "b"], quickLimits, members), group, { address: "" });
    assert.equal(await route.lead({ label, here: say("here"), there: answers.ask, repeats: false }), "done by b");
    assert.deepEqual(answers.asked, ["b", "b"]);
  });

  test("is asked if no other node with the stream is alive", async () => {
    const { members, asked, lead } = scene();
    members.fallSilent("b");
    members.fallSilent("a");
    void lead().catch(() => {});
    await until(() => asked.length === 1);
    assert.deepEqual(asked, ["a"]);
  });
});

describe("a request that must not be forwarded", () => {
  test("is rejected at once if the log is not local, naming a node that holds it", async () => {
    const { lead, elapsedMs } = setUp(["b", "c"], false);
    const facts = { leader: { nodeId: "b", url: "http://b:8400" } };
    await assertRejectsWith(lead({ routing: "refuse" }), { reason: "not_leader", facts });
    assert.equal(elapsedMs(), 0);
  });

  test("is rejected, naming the leader", async () => {
    const { group, answers, lead } = setUp();
    group.follow("a");
    for (const routing of ["refuse", "forwarded"] as const) {
      await assertRejectsWith(lead({ routing }), {
        reason: "not_leader",
        message: /this node is not the leader\. The leader is a$/,
        facts: { fate: "nothing_written", leader: { nodeId: "a", url: "http://a:8400" } },
      });
    }
    assert.deepEqual(answers.asked, []);
  });

  test("waits for a leader if it comes from a client, but not if it comes from a node", async () => {
    const { group, lead } = setUp();
    await assertRejectsWith(lead({ routing: "forwarded" }), { reason: "not_leader" });
    const led = lead({ routing: "refuse", here: say("done") });
    group.lead();
    assert.equal(await led, "done");
    group.follow(undefined);
    await assertRejectsWith(lead({ routing: "refuse" }), { reason: "not_ready", facts: { fate: "nothing_written" } });
  });

  test("reports an unknown outcome, and is never retried", async () => {
    const { group, lead } = setUp();
    group.lead();
    let tries = 0;
    const lost = () => {
      tries += 1;
      return Promise.reject(new OutcomeUnknownError("cut off"));
    };
    await assertRejectsWith(lead({ routing: "forwarded", here: lost }), {
      reason: "fate_unknown",
      facts: { fate: "unknown" },
    });
    assert.equal(tries, 1);
  });
});

describe("a request at an observer", () => {
  /** The observer's clock stands still, so a request that waits for anything never ends. */
  function observer(members = new ScriptedMembers()) {
    const group = new ScriptedGroup();
    group.observe();
    const clock = new ManualClock();
    const context = { ...routeContext({}, ["a", "b"], quickLimits, members), clock, waits: new Waits(clock) };
    const answers = new Responses();
    const route = (routing: Routing = "pass_on") => new LeaderRoute(context, group, { address: "", routing });
    const work = { label, here: fail(new NotLeaderError(7, null)), there: answers.ask, repeats: false };
    return { answers, route, lead: (routing?: Routing) => route(routing).lead(work) };
  }

  test("is forwarded at once, and the next ones go straight to the node that answered", async () => {
    const { answers, route, lead } = observer();
    answers.of("a", redirectTo("b")).of("b", say("first")).of("b", say("second"));
    assert.deepEqual([await lead(), await lead()], ["first", "second"]);
    assert.deepEqual(answers.asked, ["a", "b", "b"]);
    assert.equal(route().elsewhere, "b", "pipelined appends go there too");
  });

  test("abandons a leader that stops responding", async () => {
    const members = new ScriptedMembers();
    const { answers, route, lead } = observer(members);
    answers.of("a", say("done by a")).of("b", say("done by b"));
    await lead();
    let changes = 0;
    const stop = route().onLeadership(() => changes++);
    members.fallSilent("a");
    stop();
    assert.deepEqual([changes, route().hasLeft("a"), await lead()], [1, true, "done by b"]);
  });

  test("that must not be forwarded is rejected at once, naming a voter", async () => {
    await assert.rejects(observer().lead("refuse"), { todo: /^Send the request to a at / });
  });
});
