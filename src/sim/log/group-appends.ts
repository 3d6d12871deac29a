/**
 * The appends of one group. Acknowledged appends must stay in the log, unchanged and in the order of the calls.
 * Rejected and truncated appends must never appear.
 * @module
 */

import { sameBytes, viewOf } from "../../base/bytes.ts";
import type { AppendedBatch, Vote } from "../../log/state/types.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { must } from "../common/must.ts";

/** An append. Its payload begins with its id. */
export interface Submission {
  readonly id: number;
  readonly kind: BatchKind;
  readonly payload: Uint8Array;
  readonly recordCount: number;
  readonly begins: Vote | undefined;
  outcome: "pending" | "acknowledged" | "rejected" | "truncated";
}

export class GroupAppends {
  readonly #group: number;
  readonly #submissions = new Map<number, Submission>();
  readonly #acknowledged = new Map<number, { appended: AppendedBatch; submission: Submission }>();
  /** Id of the last batch that was read. Ids increase in the order of the calls. */
  #lastId = 0;

  constructor(group: number) {
    this.#group = group;
  }

  submit(submission: Submission): void {
    this.#submissions.set(submission.id, submission);
  }

  acknowledge(submission: Submission, appended: AppendedBatch): void {
    const { index } = appended;
    const name = `group ${this.#group}`;
    must(submission.outcome === "pending", `${name}: append ${submission.id} is acknowledged twice`);
    must(!this.#acknowledged.has(index), `${name}: index ${index} was assigned twice`);
    must(
      appended.nextOffset === appended.baseOffset + submission.recordCount,
      `${name}: batch ${index} has a wrong next offset`,
    );
    submission.outcome = "acknowledged";
    this.#acknowledged.set(index, { appended, submission });
  }

  /** Checks a batch, other than a checkpoint, that is read for the first time. */
  take(batch: StoredBatch): void {
    const name = `group ${this.#group}: batch ${batch.index}`;
    const submission = this.#submissionOf(batch);
    must(submission !== undefined, `${name} was never appended`);
    const { id, kind, payload, recordCount, begins, outcome } = submission;
    must(outcome !== "rejected" && outcome !== "truncated", `${name} holds append ${id}, which was ${outcome}`);
    must(sameBytes(batch.payload, payload), `${name} has a different payload than append ${id}`);
    must(batch.kind === kind && batch.recordCount === recordCount, `${name} has the wrong kind or record count`);
    must(begins === undefined || begins.term === batch.term, `${name} has the wrong term, ${batch.term}`);
    must(id > this.#lastId, `${name} is out of order: append ${id} follows ${this.#lastId}`);
    this.#lastId = id;
  }

  /** Checks that an acknowledged batch matches its receipt, which is the result that its append returned. */
  checkReceipt(batch: StoredBatch): void {
    const receipt = this.#acknowledged.get(batch.index);
    if (!receipt) return;
    const { appended, submission } = receipt;
    const same =
      appended.baseOffset === batch.baseOffset &&
      appended.appendTimeMicros === batch.appendTimeMicros &&
      appended.term === batch.term &&
      sameBytes(appended.digest, batch.digest) &&
      sameBytes(submission.payload, batch.payload);
    must(same, `group ${this.#group}: batch ${batch.index} does not match its receipt`);
  }

  /**
   * Marks every acknowledged append from `index` on as truncated, so that it must never reappear.
   * @param read Removed batches that had already been read back. Their appends are marked too.
   */
  truncateFrom(index: number, read: readonly StoredBatch[]): void {
    for (const [at, { submission }] of this.#acknowledged) {
      if (at < index) continue;
      submission.outcome = "truncated";
      this.#acknowledged.delete(at);
    }
    for (const batch of read) {
      const submission = batch.kind === BatchKind.checkpoint ? undefined : this.#submissionOf(batch);
      if (submission) submission.outcome = "truncated";
    }
  }

  #submissionOf({ payload }: StoredBatch): Submission | undefined {
    return payload.length < 4 ? undefined : this.#submissions.get(viewOf(payload).getUint32(0, true));
  }
}
