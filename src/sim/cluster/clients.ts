/**
 * Clients of a simulated cluster. Each sends one request at a time, and records its requests and their responses.
 * Producers repeat an append with the same sequence until they know its outcome.
 * @module
 */
import type { ProducerPosition } from "../../model/batch.ts";
import type { NodeId } from "../../raft/types.ts";
import { hexOf } from "../../replica/core-batch.ts";
import { NotLeaderError, RejectedError } from "../../replica/replica-errors.ts";
import { SimRandom } from "../common/random.ts";
import type { AppendOutcome, Moment, Operation, ReadOperation } from "../history/history.ts";
import { recordedProducer } from "./archive.ts";
import type { SimNode } from "./node.ts";
import type { AppendRequest, AppendResponse, ReadResponse } from "./stream.ts";
import { count, sleep, type World } from "./world.ts";

/** Timeout of one request, in virtual milliseconds. */
const requestTimeoutMs = 3000;

/** The histories of all clients. */
export class Histories {
  readonly operations: Operation[] = [];
  readonly #world: World;
  #order = 0;

  constructor(world: World) {
    this.#world = world;
  }

  now(): Moment {
    this.#order += 1;
    return { ms: this.#world.timeline.nowMs, order: this.#order };
  }

  add(operation: Operation): void {
    this.operations.push(operation);
  }
}

/** The outcome of one attempt. */
type Try<T> =
  | { readonly kind: "answer"; readonly answer: T }
  | { readonly kind: "unavailable"; readonly leader: NodeId | null }
  | { readonly kind: "rejected" }
  | { readonly kind: "unknown" };

export class SimClient {
  readonly #world: World;
  readonly #nodes: readonly SimNode[];
  readonly #histories: Histories;
  readonly #client: number;
  readonly #random: SimRandom;
  readonly #leaders = new Map<number, NodeId>();
  readonly #producers = new Map<number, { id: Uint8Array; epoch: number; sequence: number }>();
  #values = 0;
  /** The next offset that this client expects, by group. */
  readonly #seen = new Map<number, number>();

  constructor(world: World, nodes: readonly SimNode[], histories: Histories, client: number) {
    this.#world = world;
    this.#nodes = nodes;
    this.#histories = histories;
    this.#client = client;
    this.#random = SimRandom.of(world.seed, 4, client);
  }

  /** Sends random requests until `isOver`. */
  async run(isOver: () => boolean): Promise<void> {
    while (!isOver()) {
      await sleep(this.#world, this.#random.between(1, this.#world.plan.thinkMaxMs));
      const groups = [...this.#world.groups.values()].filter(({ isDeleted }) => !isDeleted);
      const record = groups[this.#random.between(0, groups.length - 1)];
      if (!record) continue;
      const what = this.#random.fraction();
      if (what < 0.45) await this.#append(record.group, {}, 3);
      else if (what < 0.6) await this.produce(record.group, isOver);
      else if (what < 0.7) await this.#append(record.group, { expectedOffset: this.#seen.get(record.group) ?? 0 }, 3);
      else if (what < 0.97) await this.#read(record.group);
      else await this.#trim(record.group);
    }
  }

  /** Repeats an append until one is acknowledged or the group is deleted. Returns false if `isOver` came first. */
  async appendUntil(group: number, isOver: () => boolean): Promise<boolean> {
    while (!isOver() && !this.#world.groups.get(group)?.isDeleting) {
      if (await this.#append(group, {}, 100)) return true;
      await sleep(this.#world, 50);
    }
    return this.#world.groups.get(group)?.isDeleting === true;
  }

  /** Appends at an offset, once. */
  async appendAt(group: number, expectedOffset: number): Promise<void> {
    await this.#append(group, { expectedOffset }, 1);
  }

  async #append(
    group: number,
    options: { producer?: ProducerPosition; expectedOffset?: number },
    tries: number,
  ): Promise<boolean> {
    const outcome = await this.#appendValue(group, { ...this.#newValue(), ...options }, tries);
    return outcome.kind === "ok" || outcome.kind === "duplicate";
  }

  /** Appends the next batch of this client's producer, and repeats it until the outcome is known. */
  async produce(group: number, isOver: () => boolean): Promise<void> {
    const known = this.#producers.get(group);
    const producer = known ?? { id: new Uint8Array(16).fill(this.#client + 1), epoch: 0, sequence: 0 };
    this.#producers.set(group, producer);
    const batch = this.#newValue();
    for (;;) {
      const outcome = await this.#appendValue(group, { ...batch, producer: { ...producer } }, 3);
      if (outcome.kind === "ok" || outcome.kind === "duplicate") {
        producer.sequence += 1;
        return;
      }
      if (this.#world.groups.get(group)?.isDeleting) return;
      if (outcome.kind === "refused")
        throw new Error(`batch ${producer.sequence} of producer ${this.#client} was rejected`);
      if (isOver()) return;
      // Some producers give up: a new epoch fences off the appends that may still be in flight.
      if (this.#random.chance(0.1)) {
        producer.epoch += 1;
        producer.sequence = 0;
        return;
      }
      await sleep(this.#world, this.#random.between(10, 300));
    }
  }

  async #appendValue(group: number, request: AppendRequest, tries: number): Promise<AppendOutcome> {
    const invoked = this.#histories.now();
    const { producer, ...rest } = request;
    const done = await this.#try(group, tries, (node) => node.process?.streams.get(group)?.append(request));
    const outcome = this.#outcomeOf(group, done);
    this.#histories.add({
      kind: "append",
      client: this.#client,
      stream: String(group),
      invoked,
      ...rest,
      ...(producer ? { producer: recordedProducer(producer) } : {}),
      outcome,
    });
    return outcome;
  }

  #outcomeOf(group: number, done: Try<AppendResponse>): AppendOutcome {
    const returned = this.#histories.now();
    if (done.kind === "unknown") return { kind: "unknown", returned };
    if (done.kind !== "answer") return { kind: "failed", returned };
    const { answer } = done;
    count(this.#world, `client: append ${answer.kind}`);
    switch (answer.kind) {
      case "ok": {
        const { index, baseOffset, nextOffset, digest } = answer.appended;
        this.#seen.set(group, nextOffset);
        try {
          this.#world.invariants.acknowledged(group, index, digest);
        } catch (error) {
          this.#world.fail(error);
        }
        return { kind: "ok", returned, index, baseOffset, nextOffset, digest: hexOf(digest) };
      }
      case "duplicate":
        return { kind: "duplicate", returned, ...(answer.first ? { first: answer.first } : {}) };
      case "offset":
        this.#seen.set(group, answer.nextOffset);
        return { kind: "refused", returned, shown: answer };
      case "producer":
        return { kind: "refused", returned, shown: answer };
      case "closed":
        return { kind: "failed", returned };
    }
  }

  async #read(group: number): Promise<void> {
    const from = Math.max((this.#seen.get(group) ?? 0) - this.#random.between(0, 5), 0);
    const what = this.#random.fraction();
    const atLeast = this.#seen.get(group) ?? 0;
    const consistency: ReadOperation["consistency"] =
      what < 0.6 ? { kind: "linearizable" } : what < 0.8 ? { kind: "local" } : { kind: "atLeast", offset: atLeast };
    const options = {
      linearizable: consistency.kind === "linearizable",
      ...(consistency.kind === "atLeast" ? { atLeast } : {}),
      maxBytes: this.#random.pick([1, 1000, 1 << 20]),
      // Some reads begin at a follower, which asks the leader.
      witness: what < 0.2 ? this.#nodes[from % this.#nodes.length]?.process?.driver.group(group)?.witness : undefined,
    };
    const invoked = this.#histories.now();
    const isLocal = consistency.kind !== "linearizable";
    const done = await this.#try(group, 3, (node) => node.process?.streams.get(group)?.read(from, options), {
      isLocal,
    });
    const returned = this.#histories.now();
    count(this.#world, `client: ${consistency.kind} read ${done.kind}`);
    const call = { kind: "read", client: this.#client, stream: String(group), from, consistency, invoked } as const;
    if (done.kind !== "answer") {
      this.#histories.add({ ...call, outcome: { kind: "failed", returned } });
      return;
    }
    this.#histories.add({ ...call, outcome: readOutcome(done.answer, returned) });
    if (!done.answer.isLimited) this.#seen.set(group, Math.max(done.answer.highWatermark, this.#seen.get(group) ?? 0));
  }

  async #trim(group: number): Promise<void> {
    // Don't trim while a replica is corrupt: the other replicas must keep the batches that it needs for its repair.
    if (this.#world.corrupted.has(group)) return;
    await this.#try(group, 2, (node) => node.process?.streams.get(group)?.trim());
  }

  /** Tries nodes until one responds. A request that may have been applied is not repeated. */
  async #try<T>(
    group: number,
    tries: number,
    ask: (node: SimNode) => Promise<T> | undefined,
    { isLocal = false } = {},
  ): Promise<Try<T>> {
    let last: Try<T> = { kind: "rejected" };
    for (let time = 0; time < tries; time++) {
      const node = this.#nodeFor(group, isLocal || this.#random.chance(this.#world.plan.strayAsks));
      last = await this.#ask(node, ask);
      if (last.kind === "answer" || last.kind === "unknown") return last;
      if (last.kind === "unavailable" && last.leader !== null) this.#leaders.set(group, last.leader);
      else this.#leaders.delete(group);
      await sleep(this.#world, this.#random.between(5, 100));
    }
    return last;
  }

  #nodeFor(group: number, anyone: boolean): SimNode {
    const leader = anyone ? undefined : this.#leaders.get(group);
    const known = this.#nodes.find(({ id }) => id === leader);
    if (known) return known;
    const node = this.#nodes[this.#random.between(0, this.#nodes.length - 1)];
    if (!node) throw new Error("the cluster has no nodes");
    return node;
  }

  /** Sends a request once. Request and response take time, and are lost if the process ends. */
  async #ask<T>(node: SimNode, ask: (node: SimNode) => Promise<T> | undefined): Promise<Try<T>> {
    await sleep(this.#world, this.#random.fraction() * 2);
    const { process } = node;
    if (!process?.isAlive) return { kind: "unavailable", leader: null };
    const asked = new Promise<Try<T>>((resolve) => {
      process.run(() => {
        const work = ask(node);
        if (!work) return resolve({ kind: "unavailable", leader: null });
        work.then(
          (answer) => resolve({ kind: "answer", answer }),
          (error: unknown) => resolve(this.#failure(error)),
        );
      });
    });
    const late = sleep(this.#world, requestTimeoutMs).then((): Try<T> => ({ kind: "unknown" }));
    const answered = await Promise.race([asked, late]);
    await sleep(this.#world, this.#random.fraction() * 2);
    // The response of a killed process never arrives, so the outcome is unknown.
    return process.isAlive ? answered : { kind: "unknown" };
  }

  #failure<T>(error: unknown): Try<T> {
    if (error instanceof NotLeaderError) return { kind: "unavailable", leader: error.leaderNode ?? null };
    if (error instanceof RejectedError) return { kind: "rejected" };
    const name = error instanceof Error ? error.name : "";
    if (name === "OutcomeUnknownError" || name === "DiskError") return { kind: "unknown" };
    if (name === "NoSpaceError" || name === "TailraceError") return { kind: "rejected" };
    this.#world.fail(error);
    return { kind: "unknown" };
  }

  #newValue(): { value: string; count: number } {
    this.#values += 1;
    const filler = this.#random.chance(0.2) ? "x".repeat(this.#random.between(1, 600)) : "";
    return { value: `${this.#client}-${this.#values}-${filler}`, count: this.#random.between(1, 3) };
  }
}

function readOutcome({ batches, highWatermark, isLimited }: ReadResponse, returned: Moment): ReadOperation["outcome"] {
  return { kind: "ok", returned, batches, highWatermark, ...(isLimited ? { isLimited: true as const } : {}) };
}
