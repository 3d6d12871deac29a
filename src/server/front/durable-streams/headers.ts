/**
 * Parses the protocol's request headers. Each function throws `invalid_field` with the name of its header.
 * @module
 */

import { createHash } from "node:crypto";
import { parseIsoTime } from "../../../base/iso-time.ts";
import type { ProducerPosition } from "../../../model/batch.ts";
import { type GivenCloseReason, givenCloseReasons } from "../../../model/close-reason.ts";
import { invalidField } from "../../../model/errors.ts";
import { checkedWriterSequence } from "../../../model/writer-sequence.ts";
import type { AppendOptions } from "../../../stream/types.ts";
import type { FixedSettings } from "../../service/operations/durable-streams.ts";
import type { WebRequest } from "../web-request.ts";

/** The path of a stream is this prefix and its name. */
export const durableStreamsPrefix = "/v1/stream/";

/** The log stores an epoch in 32 bits. */
const epochMax = 2 ** 32 - 1;

/** The reason, if the request closes the stream. A Stream-Closed other than `true` counts as absent. */
export function closeIn(web: WebRequest): GivenCloseReason | undefined {
  const isClosing = web.header("stream-closed")?.toLowerCase() === "true";
  const text = web.header("tailrace-close-reason")?.toLowerCase();
  if (text === undefined) return isClosing ? "done" : undefined;
  const field = "Tailrace-Close-Reason";
  if (!isClosing) throw invalidField(field, "the request doesn't close the stream", "Send Stream-Closed: true too");
  const reason = givenCloseReasons.find((known) => known === text);
  if (reason !== undefined) return reason;
  throw invalidField(field, "a caller can't give this reason", "Use done, stopped or failed");
}

/** The settings that a PUT asks for. */
export function settingsIn(web: WebRequest): Partial<FixedSettings> {
  const contentType = web.header("content-type");
  const ttlS = wholeNumberIn(web, "Stream-TTL");
  const expiresAt = expiryIn(web);
  if (ttlS !== undefined && expiresAt !== undefined) {
    throw invalidField("Stream-TTL", "the request has Stream-Expires-At too", "Send only one of the two");
  }
  return {
    ...(contentType && { contentType }),
    // The setting's 0 means that the stream never expires.
    ...(ttlS !== undefined && { idleTtlS: Math.max(ttlS, 1) }),
    ...(expiresAt !== undefined && { expiresAt }),
  };
}

function expiryIn(web: WebRequest): number | undefined {
  const text = web.header("stream-expires-at");
  if (text === undefined) return undefined;
  const time = parseIsoTime(text) ?? { fault: "is not a time" };
  if (time.fault === undefined && time.hasZone && time.micros > 0) return time.micros;
  const why = `${JSON.stringify(text.slice(0, 80))} ${time.fault ?? (time.hasZone ? "has passed" : "has no time zone")}`;
  throw invalidField("Stream-Expires-At", why, "Use RFC 3339, such as 2030-01-31T12:00:00Z");
}

const unconditional: AppendOptions = { field: "body" };

/** The conditions of a POST. */
export function appendOptionsIn(web: WebRequest): AppendOptions {
  const producer = producerIn(web);
  const sequence = web.header("stream-seq");
  const close = closeIn(web);
  if (producer === undefined && sequence === undefined && !close) return unconditional;
  return {
    ...unconditional,
    ...(producer && { producer }),
    ...(sequence !== undefined && { writerSequence: checkedWriterSequence(Buffer.from(sequence, "latin1")) }),
    ...(close && { close }),
  };
}

function producerIn(web: WebRequest): ProducerPosition | undefined {
  const name = web.header("producer-id");
  if ((name ?? web.header("producer-epoch") ?? web.header("producer-seq")) === undefined) return undefined;
  const epoch = wholeNumberIn(web, "Producer-Epoch");
  const sequence = wholeNumberIn(web, "Producer-Seq");
  if (!name || epoch === undefined || sequence === undefined) {
    const missing = !name ? "Producer-Id" : epoch === undefined ? "Producer-Epoch" : "Producer-Seq";
    throw invalidField(missing, "it is missing or empty", "Send Producer-Id, Producer-Epoch and Producer-Seq together");
  }
  if (epoch > epochMax) {
    const hint = "Count epochs from 0. If the epoch is a time, use seconds instead of milliseconds";
    throw invalidField("Producer-Epoch", `${epoch} is above ${epochMax}`, hint);
  }
  return { id: producerIdOf(Buffer.from(name, "latin1")), epoch, sequence, wantLastSequence: true };
}

export function producerIdOf(name: Uint8Array): Uint8Array {
  return new Uint8Array(createHash("sha256").update(name).digest().subarray(0, 16));
}

/** @param field The header's name as the protocol spells it. */
export function wholeNumberIn(web: WebRequest, field: string): number | undefined {
  const text = web.header(field.toLowerCase());
  if (text === undefined) return undefined;
  if (/^(0|[1-9]\d*)$/.test(text) && Number.isSafeInteger(Number(text))) return Number(text);
  const why = `${JSON.stringify(text.slice(0, 80))} is not a whole number below 2^53`;
  throw invalidField(field, why, "Use decimal digits, without a sign or leading zeros");
}
