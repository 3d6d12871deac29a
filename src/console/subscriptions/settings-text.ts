/**
 * The settings of a subscription as people type them. The node checks their ranges.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { parseDurationMs } from "../../base/units.ts";
import {
  PushEvents,
  PushOrder,
  type SetSubscriptionRequest,
  SetSubscriptionRequestSchema,
  type Subscription,
} from "../../wire/gen/tailrace/v1/push_pb.ts";
import { pushEvents } from "../../wire/push-events.ts";
import { parseOffset, parseTime } from "../records/position.ts";

export const labels = {
  name: "Name",
  streams: "Streams",
  url: "URL",
  from: "Records from",
  events: "Events",
  order: "Order",
  timeout: "Timeout",
  batch: "Batch",
  concurrency: "Concurrency",
  deadLetterStream: "Dead-letter stream",
  deliveriesMax: "Deliveries",
  headers: "Headers",
} as const;

export type Texts = Partial<Readonly<Record<keyof typeof labels, string>>>;

const uint32Max = 2 ** 32 - 1;

export function textsOf(subscription: Subscription): Texts {
  const { timeoutMs, batch, concurrency, deadLetterStream, deliveriesMax } = subscription;
  return {
    timeout: timeoutMs % 1_000 === 0 ? `${timeoutMs / 1_000}s` : `${timeoutMs}ms`,
    batch: String(batch),
    concurrency: String(concurrency),
    deadLetterStream,
    deliveriesMax: String(deliveriesMax),
  };
}

/**
 * An empty text leaves its setting alone, but removes the dead-letter stream.
 * @throws {Error} A text is invalid. The message names its field.
 */
export function requestOf(texts: Texts, { dropsHeaders }: { readonly dropsHeaders: boolean }): SetSubscriptionRequest {
  const textOf = (name: keyof Texts) => texts[name]?.trim() ?? "";
  function numberOf(name: keyof Texts, parse = parseOffset, expected = "a whole number"): number | undefined {
    if (textOf(name) === "") return undefined;
    const value = parse(textOf(name));
    if (value !== undefined) return Math.min(value, uint32Max);
    throw new Error(`${labels[name]}: "${textOf(name)}" is not valid. Give ${expected}.`);
  }
  const headers = dropsHeaders ? [] : textOf("headers").split("\n").flatMap(headerIn);
  return create(SetSubscriptionRequestSchema, {
    name: textOf("name"),
    streams: textOf("streams"),
    url: textOf("url"),
    from: /^(now)?$/.test(textOf("from")) ? undefined : parseTime(textOf("from")),
    events: new Map(Object.entries(pushEvents)).get(textOf("events")) ?? PushEvents.UNSPECIFIED,
    order: { key: PushOrder.KEY, stream: PushOrder.STREAM }[textOf("order")] ?? PushOrder.UNSPECIFIED,
    timeoutMs: numberOf("timeout", parseDurationMs, "a time with its unit, such as 30s"),
    batch: numberOf("batch"),
    concurrency: numberOf("concurrency"),
    deadLetterStream: texts.deadLetterStream?.trim(),
    deliveriesMax: numberOf("deliveriesMax"),
    headers: dropsHeaders || headers.length > 0 ? { headers } : undefined,
  });
}

/** The error doesn't quote the line, which may be a credential. */
function headerIn(line: string, index: number): { name: string; value: string }[] {
  if (line.trim() === "") return [];
  const colonAt = line.indexOf(":");
  if (colonAt < 0) throw new Error(`${labels.headers}: line ${index + 1} has no colon. Write each as "Name: value".`);
  return [{ name: line.slice(0, colonAt).trim(), value: line.slice(colonAt + 1).trim() }];
}
