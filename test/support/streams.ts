import { type Clock, systemClock } from "../../src/host/clock.ts";
import type { DataFolder } from "../../src/log/state/types.ts";
import { defaultLimits, type Limits } from "../../src/model/limits.ts";
import { RecordsWriter } from "../../src/model/records-writer.ts";
import type { StreamSettings } from "../../src/model/stream-settings.ts";
import { defaultThresholds, type Thresholds } from "../../src/model/thresholds.ts";
import type { Replicas } from "../../src/replica/replicas.ts";
import { StandaloneReplicas } from "../../src/replica/standalone.ts";
import type { AgreedClock } from "../../src/stream/agreed-clock.ts";
import { type LocalStreams, openStreams } from "../../src/stream/local-streams.ts";
import { builtInSettings } from "../../src/stream/settings.ts";
import type { Backlog } from "../../src/stream/writer-timeouts.ts";
import type { UseFeature } from "../../src/wire/features.ts";

/** Absent options have their defaults. Retention runs by itself only if an interval is given. */
export interface StreamsTestOptions {
  readonly createOnAppend?: boolean;
  readonly limits?: Partial<Limits>;
  readonly defaults?: Partial<StreamSettings>;
  readonly clock?: Clock;
  readonly time?: AgreedClock;
  readonly retentionIntervalMs?: number;
  /** Default: the replicas of a standalone node. */
  readonly logs?: Replicas;
  readonly thresholds?: Partial<Thresholds>;
  readonly backlog?: Backlog;
  readonly acceptsCalls?: () => boolean;
  readonly useFeature?: UseFeature;
  readonly nearLimit?: (usedBytes: number, maxBytes: number) => void;
}

/** Opens the streams of a folder as a node does. */
export async function streamsOf(folder: DataFolder, options: StreamsTestOptions = {}): Promise<LocalStreams> {
  const limits = { ...defaultLimits, ...options.limits };
  const streams: LocalStreams = await openStreams({
    logs: options.logs ?? new StandaloneReplicas(folder, limits),
    limits,
    defaults: { ...builtInSettings, ...options.defaults },
    createOnAppend: options.createOnAppend ?? true,
    clock: options.clock ?? systemClock,
    retentionIntervalMs: options.retentionIntervalMs ?? 2 ** 31 - 1,
    thresholds: options.thresholds && { ...defaultThresholds, ...options.thresholds },
    backlog: options.backlog,
    acceptsCalls: options.acceptsCalls,
    useFeature:
      options.useFeature ??
      (async (feature) => {
        if (!streams.catalogue.uses(feature)) await streams.meta.append({ kind: "featureUsed", feature });
      }),
    ...(options.time && { time: options.time }),
    nearLimit: options.nearLimit ?? (() => {}),
    broken: (error) => {
      throw error;
    },
    clusterId: () => new Uint8Array(16).fill(9),
    nowMicros: () => 5_000_000,
  });
  return streams;
}

/** A payload with a record for each value. */
export function payloadOf(...values: string[]): Uint8Array {
  const writer = new RecordsWriter();
  for (const value of values) writer.add(new TextEncoder().encode(value));
  return writer.take();
}
