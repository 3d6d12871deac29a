/**
 * The stored form of `model/uptime.ts`.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { Outage, ServedSpan, Uptime } from "../model/uptime.ts";
import type {
  OutageSchema,
  Served,
  ServedSchema,
  Outage as StoredOutage,
  Uptime as StoredUptime,
  UptimeSchema,
} from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

/** The arguments of `withSpans` and `withLateOutage`. */
export interface ServedReport {
  readonly spans: readonly ServedSpan[];
  readonly nowMicros: number;
  readonly late?: Outage;
}

export function toServed({ spans, nowMicros, late }: ServedReport): MessageInitShape<typeof ServedSchema> {
  return {
    spans: spans.map(({ startMicros, endMicros, down }) => ({
      startUs: fromPosition(startMicros),
      endUs: fromPosition(endMicros),
      downNodeIds: [...down],
    })),
    nowUs: fromPosition(nowMicros),
    late: late && toOutage(late),
  };
}

export function fromServed({ spans, nowUs, late }: Served): ServedReport {
  return {
    spans: spans.map(({ startUs, endUs, downNodeIds }) => ({
      startMicros: toPosition(startUs, "served.spans.start_us"),
      endMicros: toPosition(endUs, "served.spans.end_us"),
      down: downNodeIds,
    })),
    nowMicros: toPosition(nowUs, "served.now_us"),
    ...(late && { late: fromOutage(late) }),
  };
}

export function toUptime({ endMicros, outages }: Uptime): MessageInitShape<typeof UptimeSchema> {
  return { endUs: fromPosition(endMicros), outages: outages.map(toOutage) };
}

export function fromUptime({ endUs, outages }: StoredUptime): Uptime {
  return { endMicros: toPosition(endUs, "uptime.end_us"), outages: outages.map(fromOutage) };
}

function toOutage(outage: Outage): MessageInitShape<typeof OutageSchema> {
  return {
    startUs: fromPosition(outage.startMicros),
    endUs: fromPosition(outage.endMicros),
    lostUs: fromPosition(outage.lostMicros),
    nodeIds: [...outage.nodes],
  };
}

function fromOutage(outage: StoredOutage): Outage {
  return {
    startMicros: toPosition(outage.startUs, "outage.start_us"),
    endMicros: toPosition(outage.endUs, "outage.end_us"),
    lostMicros: toPosition(outage.lostUs, "outage.lost_us"),
    nodes: outage.nodeIds,
  };
}
