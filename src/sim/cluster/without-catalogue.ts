import { QuotaBounds } from "../../stream/quotas/bounds.ts";
import type { StreamContext } from "../../stream/stream-log.ts";

/** The part of a `StreamContext` that comes from the catalogue, for a stream that runs without one and never expires. */
export const withoutCatalogue = {
  outages: { need: () => {}, lostMicrosSince: () => 0, keptUntilMicros: () => undefined, unreportedMicros: () => 0 },
  consumerNodes: () => [],
  writers: { heard: () => {}, appending: () => {} },
  replicaAttached: () => {},
  replicaLost: () => {},
  markFactor: async () => {},
  quotas: {
    covers: () => false,
    admit: (_id, _bytes, write) => write(),
    resized: () => {},
    boundsOf: () => new QuotaBounds([], undefined),
    rejectionIfFull: () => undefined,
    checkCreation: () => {},
  },
  renewals: { use: () => {}, hold: () => () => {}, admit: (_, append) => append.proceed() },
  time: { now: () => undefined, correctedMicros: () => 0 },
  mayTrimCatalogue: () => false,
  confirmCatalogue: async () => {},
  archive: undefined,
  mayBeArchived: () => false,
  closedCount: 0,
} satisfies Partial<StreamContext>;
