/**
 * The workload of one process on one log: it appends as a leader does, tracks the log's state machine (see
 * `state-fold.ts`), and saves the hard state (vote, floor and note: see `HardState`).
 * @module
 */

import { putU32, viewOf } from "../../base/bytes.ts";
import type { AppendedBatch, GroupLog, HardState, Proposal } from "../../log/state/types.ts";
import { BatchKind } from "../../model/batch.ts";
import { must } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import { FollowerLoad } from "./follower-load.ts";
import type { Submission } from "./group-appends.ts";
import type { GroupModel } from "./model.ts";
import { LogReads } from "./reads.ts";
import { checkpointState, FoldTracker, foldIn, foldOver, noFold } from "./state-fold.ts";
import { outcomeOf, type ProcessContext } from "./world.ts";

/** Number of microtasks within which an immediate rejection arrives. */
const rejectionMicrotasks = 16;

export class GroupLoad {
  readonly model: GroupModel;
  readonly log: GroupLog;
  /** This log handle gets no more requests: the log is being removed, was rebuilt, or could not be created. */
  hasEnded = false;
  readonly reads: LogReads;
  readonly #context: ProcessContext;
  readonly #folds: FoldTracker;
  /** Operations of this log that are in progress. */
  readonly #pending = new Set<Promise<void>>();
  #isReady = false;
  /** Local appends in flight, excluding batches from other leaders. */
  readonly #own = new Set<Promise<void>>();
  /** Ids of local appends that have no index yet. */
  readonly #withoutIndex = new Set<number>();
  readonly #follower: FollowerLoad;

  constructor(model: GroupModel, log: GroupLog, context: ProcessContext) {
    this.model = model;
    this.log = log;
    this.#context = context;
    this.reads = new LogReads(model, log, context);
    this.#folds = new FoldTracker(context.world.hash, (index) => model.foldBefore(index));
    log.attach({
      admit: () => undefined,
      apply: ({ kind, index }, payload, isProposed) => {
        if (!isProposed || kind === BatchKind.checkpoint) return;
        this.#withoutIndex.delete(viewOf(payload).getUint32(0, true));
        this.#folds.appended(index, payload);
      },
      truncate: () => {},
      committed: () => {},
      snapshot: ({ index }) => {
        const fold = this.#folds.before(index);
        must(fold !== undefined, `group ${model.group}: the state for the checkpoint at ${index} is unknown`);
        return checkpointState(fold, model.group, index);
      },
    });
    this.#follower = new FollowerLoad({ model, log, context }, this.#folds, (work, of) => void this.#track(work, of));
  }

  /** Resolves when no operation of this log is in flight. */
  async quiet(): Promise<void> {
    while (this.#pending.size > 0) await Promise.all(this.#pending);
  }

  /** The log was just created, so its state is known. */
  begin(): void {
    this.#isReady = true;
    this.#folds.begin(1, noFold);
    this.log.setSegmentLimits(this.#context.world.plan.rolling);
  }

  /** The log was truncated or replaced: its state must be read again before the next append. */
  changed(): void {
    this.#isReady = false;
    this.reads.readOn();
  }

  /**
   * Rebuilds the state machine up to the end of the log, as a new leader does. Resolves with false if the log accepts
   * no appends.
   */
  async prepare(): Promise<boolean> {
    const { model, log } = this;
    if (!this.#isReady) await this.quiet();
    if (this.#isReady || model.stage !== "made" || model.change) return this.#isReady && !this.hasEnded;
    const { changes } = model;
    const newest = model.lastCheckpoint;
    try {
      const checkpoint = await log.lastCheckpoint();
      must(
        checkpoint.kind === BatchKind.checkpoint,
        `group ${model.group}: lastCheckpoint() returned another kind of batch`,
      );
      let fold = foldIn(checkpoint.payload);
      let next = checkpoint.index + 1;
      while (next < log.durableEnd.index) {
        const read = await log.read({ from: { index: next }, belowIndex: log.durableEnd.index, maxBytes: 1 << 20 });
        for (const batch of read) fold = foldOver(fold, batch, this.#context.world.hash);
        next += read.length;
      }
      if (changes !== model.changes || this.hasEnded) return false;
      const isOld = checkpoint.index < (newest?.index ?? 0) && !model.isCorrupted;
      must(!isOld, `group ${model.group}: lastCheckpoint() returned an outdated checkpoint`);
      model.expectFold(next, fold);
      this.#folds.begin(next, fold);
      this.#context.world.disk.count("state loaded from the last checkpoint");
    } catch (error) {
      if (changes !== model.changes || this.hasEnded) return false;
      outcomeOf(error, `reading the state of group ${model.group}`, this.#context, model);
      return false;
    }
    this.#isReady = true;
    this.log.setSegmentLimits(this.#context.world.plan.rolling);
    return true;
  }

  /** Appends one batch. */
  append(random: SimRandom): void {
    const { model } = this;
    const { plan } = this.#context.world;
    const isLarge = random.chance(plan.large);
    const bytes = isLarge
      ? random.skewed(plan.largeMaxBytes >> 4, plan.largeMaxBytes)
      : random.skewed(4, plan.payloadMaxBytes);
    const payload = new Uint8Array(bytes).fill(random.between(0, 255), 4);
    const note = random.chance(0.03) && !model.promises.isSaving ? newNote(random) : undefined;
    const promised: HardState = note ? { note } : {};
    void this.#submit(
      {
        kind: note ? BatchKind.voters : BatchKind.records,
        payload,
        recordCount: note ? 0 : random.between(1, 4),
        ...promised,
      },
      promised,
    );
  }

  /** Resolves when no local append is in flight. */
  async ownAppendsDone(): Promise<void> {
    while (this.#own.size > 0) await Promise.all(this.#own);
  }

  /**
   * Resolves when immediate rejections, such as those of oversized batches, have arrived. They take a few microtasks.
   */
  async immediateRejections(): Promise<void> {
    for (let count = 0; count < rejectionMicrotasks && this.#withoutIndex.size > 0; count++) await undefined;
  }

  /** Appends batches of a leader on another node. */
  replicate(random: SimRandom, count: number): void {
    this.#follower.replicate(random, count, this.#withoutIndex.size > 0);
  }

  /** Appends the leader-change batch that begins a new term. Resolves when it is acknowledged or rejected. */
  async beginTerm(): Promise<void> {
    const { model, log } = this;
    if (model.promises.isSaving || model.stage !== "made") return;
    const term = Math.max(log.vote.term, log.durableEnd.term, model.termSeen) + 1;
    const vote = { term, votedFor: { diskId: this.#context.folder.diskId, generation: 0 } };
    await this.#submit(
      { kind: BatchKind.leaderChange, payload: new Uint8Array(12), recordCount: 0, begins: vote },
      { vote },
    );
  }

  /** Saves a random hard state that is newer than the last one. */
  save(random: SimRandom): void {
    const { model, log } = this;
    const { world } = this.#context;
    if (model.promises.isSaving || model.stage !== "made") return;
    const promised = newPromise(random, model);
    model.promises.begin(promised);
    world.trace?.(`save ${JSON.stringify(Object.keys(promised))} of group ${model.group}`);
    void this.#keep(
      log.save(promised).then(
        () => {
          world.disk.count("hard state saved");
          model.promises.done(promised);
          model.promises.check(log);
        },
        (error: unknown) => {
          const outcome = outcomeOf(error, `saving the hard state of group ${model.group}`, this.#context, model);
          if (outcome === "rejected") model.promises.rejected();
        },
      ),
    );
  }

  /** Appends a batch. `promised` is the hard state that becomes durable together with the batch. */
  async #submit(batch: Proposal, promised: HardState): Promise<void> {
    const { model, log } = this;
    const { world } = this.#context;
    world.lastAppend += 1;
    const id = world.lastAppend;
    putU32(batch.payload, 0, id);
    const { kind, payload, recordCount, begins } = batch;
    const submission: Submission = { id, kind, payload, recordCount, begins, outcome: "pending" };
    model.appends.submit(submission);
    model.promises.begin(promised);
    world.trace?.(
      `append ${id}, ${payload.length} bytes${begins ? `, begins term ${begins.term}` : ""}, to group ${model.group}`,
    );
    this.#withoutIndex.add(id);
    const appending = this.#track(log.append(batch), { submission, promised });
    this.#own.add(appending);
    await appending;
    this.#own.delete(appending);
    this.#withoutIndex.delete(id);
    if (submission.outcome === "rejected") this.#follower.ownRejected();
  }

  /** Awaits an append, and records its outcome. */
  #track(
    work: Promise<AppendedBatch>,
    { submission, promised }: { submission: Submission | undefined; promised: HardState },
  ): Promise<void> {
    const { model, log } = this;
    const { world } = this.#context;
    const name = submission ? `append ${submission.id}` : "a checkpoint of the leader";
    const promises = promised.vote || promised.note;
    return this.#keep(
      work.then(
        (appended) => {
          world.trace?.(`${name} is batch ${appended.index} of group ${model.group}`);
          world.disk.count(submission ? "append" : "follower received a checkpoint");
          if (promises) model.promises.done(promised);
          if (submission?.begins) model.mustBeginTerm = false;
          model.termSeen = Math.max(model.termSeen, appended.term);
          if (submission) model.acknowledge(submission, appended);
          must(log.durableEnd.index > appended.index, `${name} was acknowledged before it was durable`);
        },
        (error: unknown) => {
          world.trace?.(`${name}: ${error}`);
          if (outcomeOf(error, name, this.#context, model) === "unknown") return;
          world.disk.count("append rejected");
          if (promises) model.promises.rejected();
          if (submission) submission.outcome = "rejected";
        },
      ),
    );
  }

  #keep(work: Promise<void>): Promise<void> {
    const kept = work.finally(() => this.#pending.delete(kept));
    this.#pending.add(kept);
    this.#context.spawn(kept);
    return kept.catch(() => {});
  }
}

function newNote(random: SimRandom): Uint8Array {
  return random.bytes(random.skewed(0, 512));
}

function newPromise(random: SimRandom, { promises }: GroupModel): HardState {
  const { vote, floor } = promises;
  const other = { diskId: random.bytes(16), generation: random.between(0, 3) };
  const term = vote.term + random.between(vote.votedFor ? 1 : 0, 3);
  const what = random.between(1, 7);
  return {
    ...((what & 1) > 0 && { vote: random.chance(0.7) || term === vote.term ? { term, votedFor: other } : { term } }),
    ...((what & 2) > 0 && {
      floor: { term: floor.term + random.between(0, 2), index: floor.index + random.between(0, 9) },
    }),
    ...((what & 4) > 0 && { note: newNote(random) }),
  };
}
