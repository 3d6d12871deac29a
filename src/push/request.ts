/**
 * The request that delivers records to an endpoint, signed as Standard Webhooks specifies:
 *
 *     {"subscription":"billing","stream":"orders/eu","streamId":"7","records":[{"offset":"0","time":"…","value":"a"}]}
 *
 * A retry of the same records has the same body and the same `webhook-id`.
 * @module
 */
import { createHmac, hash } from "node:crypto";
import { version } from "../base/version.ts";
import type { StoredRecord } from "../consumer/group-reads.ts";
import { jsonMembersOfRecord, restStyle } from "../wire/record-json.ts";
import { fromMicros } from "../wire/timestamp.ts";
import { type Close, closeJson } from "./closes.ts";

export interface PushedRecords {
  readonly subscription: { readonly name: string; readonly id: number; readonly generation: number };
  readonly stream: { readonly name: string; readonly id: number };
  readonly records: readonly { readonly offset: number; readonly deliveries: number; readonly stored: StoredRecord }[];
  /** Is sent in place of the record that stands for it. */
  readonly close?: Close | undefined;
  /** The request gets one signature for each. */
  readonly secrets: readonly Uint8Array[];
  readonly nowMicros: number;
}

const style = { ...restStyle("text"), isCompact: true };

export function pushRequest(delivery: PushedRecords): { headers: Record<string, string>; body: Uint8Array } {
  const body = bodyOf(delivery);
  const id = webhookId(delivery);
  const timestamp = String(Math.floor(delivery.nowMicros / 1_000_000));
  const signatures = delivery.secrets.map(
    (secret) => `v1,${createHmac("sha256", secret).update(`${id}.${timestamp}.`).update(body).digest("base64")}`,
  );
  const headers = {
    "content-type": "application/json",
    "user-agent": `tailrace/${version}`,
    "webhook-id": id,
    "webhook-timestamp": timestamp,
    "webhook-signature": signatures.join(" "),
    "tailrace-deliveries": String(Math.max(...delivery.records.map(({ deliveries }) => deliveries))),
  };
  return { headers, body };
}

function bodyOf({ subscription, stream, records, close }: PushedRecords): Uint8Array {
  // Formatting a time costs more than the rest of a small record, and the records of one append share it.
  let appendTimeMicros: number | undefined;
  let appendTime = "";
  const objects = (close ? [] : records).map(({ offset, stored }) => {
    if (stored.appendTimeMicros !== appendTimeMicros) {
      appendTimeMicros = stored.appendTimeMicros;
      appendTime = style.formatTime(fromMicros(appendTimeMicros));
    }
    return `{${jsonMembersOfRecord(stored, offset, appendTime, style)}}`;
  });
  const names = `"subscription":${JSON.stringify(subscription.name)},"stream":${JSON.stringify(stream.name)}`;
  const closed = close ? `,"closed":${closeJson(close)}` : "";
  return Buffer.from(`{${names},"streamId":"${stream.id}","records":[${objects.join(",")}]${closed}}`);
}

/**
 * Receivers drop a request whose id they have seen. So the id covers the generation, which a replay raises, and the
 * append times, because a restore from a backup can assign an offset again.
 */
function webhookId({ subscription, stream, records, close }: PushedRecords): string {
  const positions = records.map(({ offset, stored }) => `${offset}@${close?.reason ?? stored.appendTimeMicros}`);
  const identity = `${subscription.id} ${subscription.generation} ${stream.id} ${positions.join(" ")}`;
  return `msg_${hash("sha256", identity, "hex").slice(0, 32)}`;
}
