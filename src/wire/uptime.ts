/**
 * The stored form of `model/uptime.ts`.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { ServedSpan, Uptime } from "../model/uptime.ts";
import type {
  Served,
  ServedSchema,
  Uptime as StoredUptime,
  UptimeSchema,
} from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

/** The arguments of `withSpans`. */
export interface ServedReport {
  readonly spans: readonly ServedSpan[];
  readonly nowMicros: number;
}

export function toServed({ spans, nowMicros }: ServedReport): MessageInitShape<typeof ServedSchema> {
  return {
    spans: spans.map(({ startMicros, endMicros, down }) => ({
      startUs: fromPosition(startMicros),
      endUs: fromPosition(endMicros),
      downNodeIds: [...down],
    })),
    nowUs: fromPosition(nowMicros),
  };
}

export function fromServed({ spans, nowUs }: Served): ServedReport {
  return {
    spans: spans.map(({ startUs, endUs, downNodeIds }) => ({
      startMicros: toPosition(startUs, "served.spans.start_us"),
      endMicros: toPosition(endUs, "served.spans.end_us"),
      down: downNodeIds,
    })),
    nowMicros: toPosition(nowUs, "served.now_us"),
  };
}

export function toUptime({ endMicros, outages }: Uptime): MessageInitShape<typeof UptimeSchema> {
  return {
    endUs: fromPosition(endMicros),
    outages: outages.map((outage) => ({
      startUs: fromPosition(outage.startMicros),
      endUs: fromPosition(outage.endMicros),
      lostUs: fromPosition(outage.lostMicros),
      nodeIds: [...outage.nodes],
    })),
  };
}

export function fromUptime({ endUs, outages }: StoredUptime): Uptime {
  return {
    endMicros: toPosition(endUs, "uptime.end_us"),
    outages: outages.map((outage) => ({
      startMicros: toPosition(outage.startUs, "uptime.outages.start_us"),
      endMicros: toPosition(outage.endUs, "uptime.outages.end_us"),
      lostMicros: toPosition(outage.lostUs, "uptime.outages.lost_us"),
      nodes: outage.nodeIds,
    })),
  };
}
