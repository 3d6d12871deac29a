/**
 * The workload of a follower's log: appends batches, including checkpoints, as if a leader on another node had sent
 * them.
 * @module
 */

import { putU32 } from "../../base/bytes.ts";
import { checkpointPayload, writeBatchHeader } from "../../log/format/batch-writer.ts";
import { batchHeader } from "../../log/format/format.ts";
import { BatchRejectedError, type VerifiedBatch, verifyStored } from "../../log/format/stored-batch.ts";
import type { AppendedBatch, GroupLog, HardState, LogPosition } from "../../log/state/types.ts";
import { BatchKind } from "../../model/batch.ts";
import { must } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import type { Submission } from "./group-appends.ts";
import type { GroupModel } from "./model.ts";
import { checkpointState, type FoldTracker } from "./state-fold.ts";
import type { ProcessContext } from "./world.ts";

/** A batch that the leader has. */
interface LeaderBatch {
  readonly bytes: Uint8Array;
  /** Undefined for a checkpoint, whose content follows from the state at its position. */
  readonly submission: Submission | undefined;
  readonly promised: HardState;
}

/** Awaits an append, and records its outcome. */
export type TrackAppend = (work: Promise<AppendedBatch>, of: Pick<LeaderBatch, "submission" | "promised">) => void;

/** Appends to one log in one process. */
export class FollowerLoad {
  readonly #model: GroupModel;
  readonly #log: GroupLog;
  readonly #context: ProcessContext;
  readonly #folds: FoldTracker;
  readonly #track: TrackAppend;
  /** Number of rejections. When a batch is rejected, so are all batches that are queued behind it. */
  #rejections = 0;
  /**
   * Number of rejected local appends. A rejected append frees its index, so a batch from the leader may then fit there.
   */
  #ownRejections = 0;
  /** Whether the current batches must be rejected, because pending local appends will take their indexes. */
  #isMisplaced = false;

  constructor(
    of: { model: GroupModel; log: GroupLog; context: ProcessContext },
    folds: FoldTracker,
    track: TrackAppend,
  ) {
    this.#model = of.model;
    this.#log = of.log;
    this.#context = of.context;
    this.#folds = folds;
    this.#track = track;
    of.log.onRolledBack(() => {
      this.#rejections += 1;
      this.#context.world.disk.count("rolled back");
    });
  }

  /** A local append was rejected. */
  ownRejected(): void {
    this.#ownRejections += 1;
  }

  /**
   * Appends `count` batches.
   * @param isMisplaced Local appends are pending, and will take the indexes of these batches.
   */
  replicate(random: SimRandom, count: number, isMisplaced: boolean): void {
    const { hash, trace } = this.#context.world;
    const { group } = this.#model;
    const after = this.#log.end;
    const incoming: LeaderBatch[] = [];
    this.#isMisplaced = isMisplaced;
    let end = after;
    let isCheckpoint = true;
    while (incoming.length < count) {
      const kind = this.#kindOf(random, { mayBegin: incoming.length === 0, isCheckpoint });
      isCheckpoint = kind === BatchKind.checkpoint;
      const next = this.#batchAt(random, kind, end);
      const [verified] = verifyStored(next.bytes, { after: end, group, hash }).batches;
      must(verified !== undefined, `group ${group}: the leader's batch at ${end.index} fails verification`);
      end = verified.end;
      incoming.push(next);
    }
    const run = verifyStored(Buffer.concat(incoming.map(({ bytes }) => bytes)), { after, group, hash });
    must(
      run.end.index === end.index,
      `group ${group}: batch ${run.end.index} of a run up to ${end.index} fails verification`,
    );
    trace?.(
      `replicate to group ${group} from ${after.index} to ${end.index}${isMisplaced ? ", racing local appends" : ""}`,
    );
    for (const [i, batch] of run.batches.entries()) {
      const of = incoming[i];
      if (of) this.#append(batch, of);
    }
  }

  #kindOf(random: SimRandom, where: { mayBegin: boolean; isCheckpoint: boolean }): BatchKind {
    const { mustBeginTerm, promises } = this.#model;
    if ((where.mayBegin && mustBeginTerm) || random.chance(0.04)) return BatchKind.leaderChange;
    if (!promises.isSaving && random.chance(0.03)) return BatchKind.voters;
    const mayRoll = !where.isCheckpoint && !this.#isMisplaced;
    return mayRoll && random.chance(0.1) ? BatchKind.checkpoint : BatchKind.records;
  }

  #batchAt(random: SimRandom, kind: BatchKind, end: LogPosition): LeaderBatch {
    const { world, clock } = this.#context;
    const model = this.#model;
    const { group } = model;
    const { index, offset: baseOffset } = end;
    const begins = kind === BatchKind.leaderChange;
    const term = begins ? Math.max(end.term, this.#log.vote.term, model.termSeen) + 1 : end.term;
    model.termSeen = Math.max(model.termSeen, term);
    const isOurs = kind !== BatchKind.checkpoint;
    const payload = isOurs ? this.#payload(random) : this.#checkpoint(end);
    const recordCount = kind === BatchKind.records ? random.between(1, 4) : 0;
    const appendTimeMicros = Math.max(clock.nowMicros() + random.between(-50, 50), end.appendTimeMicros);
    const bytes = new Uint8Array(batchHeader.bytes + payload.length);
    bytes.set(payload, batchHeader.bytes);
    const fields = { kind, group, index, baseOffset, recordCount, term, appendTimeMicros };
    writeBatchHeader(bytes, payload, fields, end.digest, world.hash);
    const promised = kind === BatchKind.voters ? { note: random.bytes(random.skewed(0, 512)) } : {};
    // Only one change of the hard state may be in flight at a time.
    model.promises.begin(promised);
    if (!isOurs) return { bytes, submission: undefined, promised };
    // A batch that will be rejected changes no state.
    if (!this.#isMisplaced) this.#folds.appended(index, payload);
    const id = world.lastAppend;
    const submission: Submission = {
      ...{ id, kind, payload, recordCount, outcome: "pending" },
      begins: begins ? { term } : undefined,
    };
    return { bytes, submission, promised };
  }

  #payload(random: SimRandom): Uint8Array {
    const { world } = this.#context;
    const { large, largeMaxBytes, payloadMaxBytes } = world.plan;
    const bytes = random.chance(large)
      ? random.skewed(largeMaxBytes >> 4, largeMaxBytes)
      : random.skewed(4, payloadMaxBytes);
    const payload = new Uint8Array(bytes).fill(random.between(0, 255), 4);
    world.lastAppend += 1;
    putU32(payload, 0, world.lastAppend);
    return payload;
  }

  #checkpoint({ index, term, digest }: LogPosition): Uint8Array {
    const { group } = this.#model;
    const fold = this.#folds.before(index);
    must(fold !== undefined, `group ${group}: the state for the checkpoint at ${index} is unknown`);
    return checkpointPayload(term, digest, checkpointState(fold, group, index));
  }

  #append(batch: VerifiedBatch, of: LeaderBatch): void {
    const model = this.#model;
    const { disk } = this.#context.world;
    const { index } = batch.batch;
    const [changes, rejections, isMisplaced] = [model.changes, this.#rejections, this.#isMisplaced];
    const ownRejections = this.#ownRejections;
    if (of.submission) model.appends.submit(of.submission);
    const work = this.#log.appendStored(batch, of.promised.note ? { note: of.promised.note } : {});
    const watched = work.then(
      (appended) => {
        const mayFit = !isMisplaced || ownRejections !== this.#ownRejections;
        must(mayFit, `group ${model.group}: batch ${index} was accepted although a local append has its index`);
        return appended;
      },
      (error: unknown) => {
        const isExpected = isMisplaced || changes !== model.changes || rejections !== this.#rejections;
        if (error instanceof BatchRejectedError) {
          must(isExpected, `group ${model.group}: batch ${index} was rejected unexpectedly: ${error.why}`);
          disk.count("follower rejected a batch: wrong position");
        }
        this.#rejections += 1;
        throw error;
      },
    );
    this.#track(watched, of);
  }
}
