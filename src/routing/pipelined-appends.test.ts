import assert from "node:assert/strict";
import { describe, test } from "node:test";
import fc from "../../test/support/properties.ts";
import { TailraceError } from "../model/errors.ts";
import { NotLeaderError } from "../replica/replica-errors.ts";
import { offsetTaken, pipelineBroken } from "../stream/stream-errors.ts";
import type { AppendOptions, AppendResult, PipelineState } from "../stream/types.ts";
import { failureHere, failureThere } from "./leader-route.ts";
import { NoResponseError, UnreachableError } from "./peers.ts";
import { type AppendPipeline, PipelinedAppends } from "./pipelined-appends.ts";
import { notLeader } from "./rejections.ts";

const timeout = 60_000;
const answerAt = (startOffset: number): AppendResult => ({
  streamId: 1,
  startOffset,
  nextOffset: startOffset + 1,
  index: startOffset,
  appendTimeMicros: 0,
  digest: new Uint8Array(32),
});

type Leader = "here" | "there" | undefined;

/** The current leader and its log. Each value is stored once, because the appends have a producer. */
class ScriptedLeaders {
  readonly label = { what: 'Cannot append to stream "s"', stream: "s" };
  readonly log: number[] = [];
  leader: Leader = "here";
  /** All values that were sent through a pipeline, in order. */
  readonly sent: number[] = [];
  /** Values that every leader rejects. */
  readonly rejected = new Set<number>();
  /** Appends in flight: each continues when its function is called. */
  readonly #waiting: (() => void)[] = [];
  #connection: { isCut: boolean } | undefined;

  readonly open = (): AppendPipeline | undefined => {
    const { leader } = this;
    if (leader === undefined) return undefined;
    const connection = { isBroken: false, isCut: false };
    this.#connection = connection;
    const leads = () => this.leader === leader;
    return {
      get isCurrent() {
        return leads() && !connection.isBroken && !connection.isCut;
      },
      append: async ([value = -1]) => {
        this.sent.push(value);
        await this.#awaitGo();
        if (connection.isCut) throw new NoResponseError("cut");
        if (connection.isBroken)
          throw leader === "here" ? pipelineBroken("s") : new UnreachableError("one before it was refused");
        try {
          const at = this.#store(value, leads());
          await this.#awaitGo();
          if (connection.isCut) throw new NoResponseError("cut");
          return answerAt(at);
        } catch (error) {
          connection.isBroken = true;
          const isHere = leader === "here" || !(error instanceof NotLeaderError);
          throw isHere ? error : notLeader({ what: "Cannot append", stream: "s" }, undefined);
        }
      },
      failure: (error) =>
        (leader === "here" && !(error instanceof NoResponseError) ? failureHere(error) : failureThere(error)).kind,
      explain: (error) => error,
      end() {},
    };
  };

  readonly appendOne = async ([value = -1]: Uint8Array): Promise<AppendResult> => {
    await this.#awaitGo();
    return answerAt(this.#store(value, true));
  };

  /** Appends in flight get no answer. */
  cut(): void {
    if (this.#connection) this.#connection.isCut = true;
  }

  /** Lets the oldest `count` appends in flight continue. */
  async go(count: number): Promise<void> {
    for (const next of this.#waiting.splice(0, count)) next();
    for (let microtask = 0; microtask < 30; microtask++) await undefined;
  }

  get hasWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  /** Stores a value once, however often it is sent. */
  #store(value: number, leads: boolean): number {
    if (!leads) throw new NotLeaderError(1, null);
    const known = this.log.indexOf(value);
    if (known >= 0) return known;
    if (this.rejected.has(value)) throw offsetTaken("s", value, this.log.length);
    return this.log.push(value) - 1;
  }

  #awaitGo(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve));
  }
}

type Step = { kind: "append" } | { kind: "go"; count: number } | { kind: "cut" } | { kind: "lead"; leader: Leader };

const steps = fc.array(
  fc.oneof(
    { weight: 6, arbitrary: fc.constant<Step>({ kind: "append" }) },
    { weight: 5, arbitrary: fc.record({ kind: fc.constant("go" as const), count: fc.integer({ min: 1, max: 4 }) }) },
    { weight: 1, arbitrary: fc.constant<Step>({ kind: "cut" }) },
    {
      weight: 1,
      arbitrary: fc.record({
        kind: fc.constant("lead" as const),
        leader: fc.constantFrom<Leader>("here", "there", undefined),
      }),
    },
  ),
  { maxLength: 80 },
);

describe("pipelined appends across leader changes", () => {
  test("stay in order, and none is stored after a rejected one", { timeout }, async () => {
    await fc.assert(
      fc.property(steps, fc.option(fc.integer({ min: 0, max: 20 })), async (script, rejected) => {
        const leaders = new ScriptedLeaders();
        if (rejected !== null) leaders.rejected.add(rejected);
        const routed = new PipelinedAppends(leaders, { isBroken: false });
        const producer = { id: new Uint8Array(16).fill(1), epoch: 0, sequence: 0 };
        const outcomes: Promise<string>[] = [];
        for (const step of script) {
          if (step.kind === "append") {
            const appended = routed.append(Uint8Array.of(outcomes.length), { producer });
            outcomes.push(
              appended.then(
                ({ startOffset }) => `at ${startOffset}`,
                () => "refused",
              ),
            );
          } else if (step.kind === "go") await leaders.go(step.count);
          else if (step.kind === "cut") leaders.cut();
          else leaders.leader = step.leader;
        }
        while (leaders.hasWaiting) await leaders.go(1);
        const all = await Promise.all(outcomes);
        const end = rejected === null ? all.length : Math.min(rejected, all.length);
        assert.deepEqual(
          all,
          all.map((_, i) => (i < end ? `at ${i}` : "refused")),
        );
        assert.deepEqual(
          leaders.log,
          Array.from({ length: end }, (_, i) => i),
        );
      }),
      { numRuns: 1000 },
    );
  });

  test("are pipelined again once a leader is found", { timeout }, async () => {
    const leaders = new ScriptedLeaders();
    leaders.leader = undefined;
    const routed = new PipelinedAppends(leaders, { isBroken: false });
    const appended = Array.from({ length: 5 }, (_, i) => routed.append(Uint8Array.of(i), {}));
    leaders.leader = "there";
    // The first append is sent by itself, and then the others are pipelined.
    for (const count of [1, 4, 4]) await leaders.go(count);
    assert.deepEqual(leaders.log, [0, 1, 2, 3, 4]);
    assert.equal((await Promise.all(appended)).length, 5);
  });

  test("are never resent without a producer, even if earlier ones are", { timeout }, async () => {
    const leaders = new ScriptedLeaders();
    const routed = new PipelinedAppends(leaders, { isBroken: false });
    const producer = { id: new Uint8Array(16).fill(1), epoch: 0, sequence: 0 };
    const appended = [routed.append(Uint8Array.of(0), { producer }), routed.append(Uint8Array.of(1), {})];
    const results = Promise.allSettled(appended);
    await leaders.go(2);
    leaders.cut();
    while (leaders.hasWaiting) await leaders.go(1);
    assert.deepEqual(
      (await results).map(({ status }) => status),
      ["fulfilled", "rejected"],
    );
    assert.deepEqual(
      [leaders.sent, leaders.log],
      [
        [0, 1],
        [0, 1],
      ],
    );
  });

  test("report an unknown outcome if an earlier attempt may have been stored, whatever fails later", {
    timeout,
  }, async () => {
    const leaders = new ScriptedLeaders();
    // Every leader rejects the second append, but the first leader is lost before it responds.
    leaders.rejected.add(1);
    const routed = new PipelinedAppends(leaders, { isBroken: false });
    const producer = { id: new Uint8Array(16).fill(1), epoch: 0, sequence: 0 };
    const appended = [0, 1].map((value) => routed.append(Uint8Array.of(value), { producer }));
    const results = Promise.allSettled(appended);
    leaders.cut();
    while (leaders.hasWaiting) await leaders.go(1);
    const [first, second] = await results;
    assert.equal(first?.status, "fulfilled");
    const reason = second?.status === "rejected" && second.reason;
    assert.ok(reason instanceof TailraceError);
    assert.deepEqual([reason.reason, reason.facts.fate], ["offset_taken", "unknown"]);
  });

  test("end at an append with an unknown outcome that can't be retried", { timeout }, async () => {
    const leaders = new ScriptedLeaders();
    const state: PipelineState = { isBroken: false };
    const routed = new PipelinedAppends(leaders, state);
    const append = (value: number, options: AppendOptions = {}) => routed.append(Uint8Array.of(value), options);
    const [first, second] = [append(0), append(1)];
    const results = Promise.allSettled([first, second]);
    await leaders.go(2);
    leaders.cut();
    await leaders.go(2);
    const reasons = (await results).map((outcome) => outcome.status === "rejected" && outcome.reason);
    assert.ok(reasons.every((reason) => reason instanceof NoResponseError));
    assert.equal(state.isBroken, true);
    await assert.rejects(
      append(2),
      (error) => error instanceof TailraceError && error.facts.fate === "nothing_written",
    );
    assert.deepEqual(leaders.log, [0, 1]);
  });
});
