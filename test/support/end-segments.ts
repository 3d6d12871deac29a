import { stateless } from "../../src/log/state/log-state.ts";
import type { GroupLog, SegmentLimits } from "../../src/log/state/types.ts";

/** Makes a log start new segments at these limits. `state` returns the state for the checkpoint at an index. */
export function endSegments(log: GroupLog, limits: SegmentLimits, state: (index: number) => Uint8Array): void {
  log.attach({ ...stateless, snapshot: ({ index }) => state(index) });
  log.setSegmentLimits(limits);
}
