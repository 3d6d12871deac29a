import { BatchFlag, BatchKind, closeReasonFlags, type ProducerPosition } from "../model/batch.ts";
import type { AppendedDue } from "../model/due-time.ts";
import type { TailraceError } from "../model/errors.ts";
import type { Limits } from "../model/limits.ts";
import type { WriteTrace } from "../model/trace.ts";
import type { Proposal } from "../replica/types.ts";
import type { Verdict } from "./producers.ts";
import type { AppendOptions, PipelineState } from "./types.ts";

interface ProposalOptions {
  readonly options: AppendOptions;
  readonly number: number;
  readonly limits: Limits;
  readonly rejection?: TailraceError;
  readonly due?: AppendedDue | undefined;
}

/** Records to append to a stream's log, or a close without records, with the conditions of the append. */
export class RecordsProposal implements Proposal {
  readonly kind: BatchKind;
  readonly flags: number | undefined;
  readonly payload: Uint8Array;
  readonly recordCount: number;
  readonly producer: ProducerPosition | undefined;
  readonly conditions: AppendOptions;
  /** The position of this append in its pipeline. */
  readonly number: number;
  /** The limits that the records were checked against. */
  readonly limits: Limits;
  /** If set, the proposal is only a duplicate check. It fails with this error if the batch is not a duplicate. */
  readonly rejection: TailraceError | undefined;
  /** Undefined if no record has a due time. */
  readonly due: AppendedDue | undefined;
  readonly freesSpace: boolean;

  constructor(payload: Uint8Array, recordCount: number, { options, number, limits, rejection, due }: ProposalOptions) {
    const isBare = recordCount === 0 && options.close !== undefined && rejection === undefined;
    this.kind = isBare ? BatchKind.final : BatchKind.records;
    this.flags = (isBare ? 0 : flagsOf(options)) | (options.close ? closeReasonFlags(options.close) : 0) || undefined;
    this.payload = payload;
    this.recordCount = recordCount;
    this.producer = options.producer;
    this.conditions = options;
    this.number = number;
    this.limits = limits;
    this.rejection = rejection;
    this.due = due;
    // A duplicate check writes nothing, so it must run even on a full disk. So must a close, like any control batch.
    this.freesSpace = rejection !== undefined || isBare;
  }

  get trace(): WriteTrace | undefined {
    return this.conditions.trace;
  }

  notQueued(): void {
    const { pipeline } = this.conditions;
    if (pipeline) breakPipeline(pipeline, this.number);
  }
}

function flagsOf({ close, writerSequence }: AppendOptions): number {
  // rule close-is-a-flag: a new leader could keep the records, and drop a separate batch that closes the stream
  const final = close ? BatchFlag.final : 0;
  return final | (writerSequence ? BatchFlag.writerSequence : 0);
}

/** Why a batch is not appended. */
export type Denial =
  Extract<Verdict, { kind: "duplicate" }> | { readonly kind: "rejected"; readonly error: TailraceError };

/** The error for records that the log did not accept. */
export class NotAdmitted extends Error {
  override readonly name = "NotAdmitted";
  readonly denial: Denial;
  /** Resolves when the state that the denial is based on is committed, and rejects if it was rolled back. */
  readonly basis: Promise<void>;

  constructor(denial: Denial, basis: Promise<void>, { conditions: { pipeline }, number }: RecordsProposal) {
    super("The records were not appended");
    this.denial = denial;
    this.basis = basis;
    if (pipeline && denial.kind === "rejected") breakPipeline(pipeline, number);
    basis.catch(() => {
      if (pipeline) breakPipeline(pipeline, number);
    });
  }
}

/** Prevents all appends of the pipeline after `number` from being stored. Earlier ones may still be stored. */
export function breakPipeline(pipeline: PipelineState, number: number): void {
  pipeline.isBroken = true;
  pipeline.brokenBy = Math.min(pipeline.brokenBy ?? number, number);
}
