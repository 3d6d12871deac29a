import { NoSpaceError } from "../../model/disk-errors.ts";
import type { AppendedBatch } from "../state/types.ts";

/** The disk was full, and a batch lost its assigned position. A leader may have sent it to followers already. */
export class RolledBackError extends NoSpaceError {
  override readonly name = "RolledBackError";
  readonly batch: AppendedBatch;

  constructor({ message, code }: NoSpaceError, batch: AppendedBatch) {
    super(message, code);
    this.batch = batch;
  }
}
