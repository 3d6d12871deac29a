import type { BeginStep } from "../model/begin-step.ts";

/** The data that a command has copied or checked so far. */
export interface Tally {
  readonly bytes: number;
  add(bytes: number, records: number): void;
  readonly step: BeginStep;
}
