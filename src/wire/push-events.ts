import { PushEvents } from "./gen/tailrace/v1/push_pb.ts";

/** The values of a subscription's setting `events`, by name. */
export const pushEvents = { records: PushEvents.RECORDS, closes: PushEvents.CLOSES, both: PushEvents.BOTH } as const;
export type PushEventsName = keyof typeof pushEvents;

/** Undefined if the value is unspecified or unknown. */
export function pushEventsName(events: PushEvents): PushEventsName | undefined {
  return (Object.keys(pushEvents) as PushEventsName[]).find((name) => pushEvents[name] === events);
}
