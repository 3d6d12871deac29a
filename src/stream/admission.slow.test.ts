/** The controller in virtual time, against a model of a thread that serves answers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { TailraceError } from "../model/errors.ts";
import { SimRandom } from "../sim/common/random.ts";
import { Admission, slotsMin, waitingMax } from "./admission.ts";

/** Answers that the thread can carry at a time. */
const capacity = 400;
const stepMs = 250;

interface Arrivals {
  readonly perS: number;
  /** Default: each answer has a client of its own. */
  readonly client?: string;
  /** The mean time for which an answer is written. */
  readonly lastsMs: number;
  /** The time before its first record. */
  readonly thinksMs?: number;
  readonly hasWriterTimeout?: boolean;
}

function streamOf(client: string, openEnd: () => number | undefined = () => 0) {
  return { name: "answer", client, hasWriterTimeout: false, openEnd };
}

class Model {
  readonly warnings: string[] = [];
  readonly admission: Admission;
  /** The delay that other work causes. */
  otherDelayMs = 0;
  readonly #clock = new ManualClock();
  readonly #random = SimRandom.of(1, 1);
  readonly #answers = new Set<{ beginMs: number; leftMs: number; end: number }>();
  /** The measurement lags behind by these samples. */
  readonly #delaysMs = [0, 0, 0, 0];

  constructor({ delayMaxMs = 10, isRemote = false } = {}) {
    const delayMs = () => this.#delaysMs[0] ?? 0;
    this.admission = new Admission({
      delayMaxMs,
      delayMs: isRemote ? () => 0 : delayMs,
      clock: this.#clock,
      random: () => this.#random.fraction(),
      warn: (text) => this.warnings.push(text),
    });
    const askDelayMs = async (node: string) => (node === "busy" ? delayMs() : undefined);
    if (isRemote) this.admission.follow({ ids: () => ["down", "busy"], askDelayMs });
  }

  /** Returns the range of the load, where 1 is the capacity, and the rejections. */
  async run(seconds: number, ...all: Arrivals[]) {
    const loads: number[] = [];
    const rejected: { client: string; retryAfterMs: number }[] = [];
    for (let passedMs = 0; passedMs < 1000 * seconds; passedMs += stepMs) {
      for (const arrivals of all) {
        for (let due = (arrivals.perS * stepMs) / 1000 + this.#random.fraction(); due >= 1; due--) {
          const client = arrivals.client ?? String(this.#random.fraction());
          try {
            this.#begin(client, arrivals);
          } catch (error) {
            assert.ok(error instanceof TailraceError);
            rejected.push({ client, retryAfterMs: error.facts.retryAfterMs ?? 0 });
          }
        }
      }
      loads.push(this.#serve());
      await this.#clock.pass(stepMs);
    }
    return { lowest: Math.min(...loads), highest: Math.max(...loads), rejected };
  }

  #begin(client: string, { lastsMs, thinksMs = 0, hasWriterTimeout = false }: Arrivals): void {
    const beginMs = this.#clock.monotonicMs() + thinksMs * (0.5 + this.#random.fraction());
    const answer = { beginMs, leftMs: lastsMs * (0.5 + this.#random.fraction()), end: 1 };
    const stream = { ...streamOf(client, () => (answer.leftMs > 0 ? answer.end : undefined)), hasWriterTimeout };
    this.admission.check(stream);
    this.admission.admit(stream);
    this.#answers.add(answer);
  }

  /** Above its capacity, the thread slows all answers down. */
  #serve(): number {
    const written = [...this.#answers].filter(({ beginMs }) => beginMs <= this.#clock.monotonicMs());
    const load = written.length / capacity;
    for (const answer of written) {
      answer.end += 1;
      answer.leftMs -= stepMs / Math.max(load, 1);
      if (answer.leftMs <= 0) this.#answers.delete(answer);
    }
    this.#delaysMs.shift();
    this.#delaysMs.push(this.otherDelayMs + 15 * Math.min(load ** 6, load) * (0.7 + 0.6 * this.#random.fraction()));
    return load;
  }
}

function timesCapacity(factor: number, lastsMs = 5_000): Arrivals {
  return { perS: (factor * capacity * 1000) / lastsMs, lastsMs };
}

for (const [name, arrivals, options] of [
  ["answers of 5 s", timesCapacity(2), {}],
  ["answers of 60 s", timesCapacity(2, 60_000), {}],
  ["answers that begin after 3 s", { ...timesCapacity(2, 10_000), thinksMs: 3_000 }, {}],
  ["answers with a writer timeout", { ...timesCapacity(2), hasWriterTimeout: true }, {}],
  ["four times the capacity", timesCapacity(4), {}],
  ["one client", { ...timesCapacity(2), client: "backend" }, {}],
  ["another node that is busy", timesCapacity(2), { isRemote: true }],
] as const) {
  test(`above the capacity, the load stays near it: ${name}`, async () => {
    const model = new Model(options);
    const onset = await model.run(60, arrivals);
    const { lowest, highest } = await model.run(60, arrivals);
    assert.ok(onset.highest < 1.8 && lowest > 0.75 && highest < 1.1, `${onset.highest}, then ${lowest} to ${highest}`);
  });
}

test("without a limit, the load grows without end", async () => {
  const { highest, rejected } = await new Model({ delayMaxMs: 0 }).run(30, timesCapacity(2));
  assert.deepEqual([highest > 5, rejected], [true, []]);
});

test("overload is reported, and ends with the load", async () => {
  const model = new Model();
  const { admission, warnings } = model;
  assert.deepEqual((await model.run(20, timesCapacity(0.75))).rejected, []);
  const { rejected } = await model.run(30, timesCapacity(3));
  const waitsS = rejected.map(({ retryAfterMs }) => Math.round(retryAfterMs / 1000));
  assert.deepEqual([Math.min(...waitsS), Math.max(...waitsS)], [1, 3]);
  assert.deepEqual([admission.rejectedCount, warnings.length, admission.notices().length], [rejected.length, 1, 1]);
  await model.run(5, timesCapacity(0.75));
  assert.deepEqual([(await model.run(20, timesCapacity(0.75))).rejected, admission.notices()], [[], []]);
});

test("the limit follows a change of the capacity within seconds", async () => {
  const model = new Model();
  model.otherDelayMs = 100;
  await model.run(20, timesCapacity(4));
  model.otherDelayMs = 0;
  await model.run(8, timesCapacity(4));
  const { lowest, highest } = await model.run(10, timesCapacity(4));
  assert.ok(lowest > 0.8 && highest < 1.3, `${lowest} to ${highest}`);
});

test("a question that has got the stream for its answer gets the one for its chat", async () => {
  const answers = { ...timesCapacity(4), client: "answer", hasWriterTimeout: true };
  const chats = { perS: 100, lastsMs: 1, thinksMs: Number.POSITIVE_INFINITY, client: "chat" };
  const { rejected } = await new Model().run(30, answers, chats);
  assert.deepEqual(new Set(rejected.map(({ client }) => client)), new Set(["answer"]));
});

test("streams that overload slows down keep their slots", async () => {
  const clock = new ManualClock();
  const admission = new Admission({ delayMaxMs: 10, delayMs: () => 200, clock, random: () => 0, warn() {} });
  const admit = () => admission.admit(streamOf("backend", () => Math.floor(clock.monotonicMs() / 8_000)));
  for (let count = 0; count < slotsMin; count++) admit();
  await clock.pass(31_000);
  assert.throws(() => admission.check(streamOf("backend")), /is overloaded/);
});

test("a short delay from other work causes no lasting rejections", async () => {
  const model = new Model();
  const load = [timesCapacity(0.25), { perS: 90, lastsMs: 1, thinksMs: Number.POSITIVE_INFINITY }];
  await model.run(10, ...load);
  model.otherDelayMs = 50;
  await model.run(1, ...load);
  model.otherDelayMs = 0;
  assert.ok((await model.run(10, ...load)).rejected.length > 0);
  const { length } = (await model.run(10, ...load)).rejected;
  assert.ok(length < 55, `${length} of 1,100 were rejected`);
});

test("a backlog of creations is limited before any stream is live, but only with a standing delay", () => {
  let delayMs = 0;
  const options = { delayMaxMs: 10, delayMs: () => delayMs, clock: new ManualClock(), random: () => 0, warn() {} };
  const admission = new Admission(options);
  admission.check(streamOf("backend"), 10 * waitingMax);
  delayMs = 200;
  admission.check(streamOf("backend"), waitingMax - 1);
  assert.throws(() => admission.check(streamOf("backend"), waitingMax), /is overloaded/);
});

test("greedy clients whose streams never end don't lock out a modest one", async () => {
  const greedy = ["a", "b"].map((client) => ({ client, perS: 50, lastsMs: Number.POSITIVE_INFINITY }));
  const { rejected } = await new Model().run(60, ...greedy, { client: "modest", perS: 2, lastsMs: 5_000 });
  assert.deepEqual(new Set(rejected.map(({ client }) => client)), new Set(["a", "b"]));
});

test("a thread that other work saturates still admits answers, and any number of idle streams", async () => {
  const model = new Model();
  model.otherDelayMs = 200;
  const idle = { perS: 500, lastsMs: 1, thinksMs: Number.POSITIVE_INFINITY };
  assert.deepEqual((await model.run(10, idle, timesCapacity(0.1))).rejected, []);
  await model.run(60, timesCapacity(0.5));
  assert.ok((await model.run(20, timesCapacity(0.5))).lowest * capacity > 0.9 * slotsMin);
});
