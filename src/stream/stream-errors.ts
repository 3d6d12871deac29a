/**
 * The errors of stream requests.
 * @module
 */

import type { ProducerPosition } from "../model/batch.ts";
import type { Branch } from "../model/branch.ts";
import { type CloseReason, closedAs } from "../model/close-reason.ts";
import { diskAdvice } from "../model/disk-advice.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { type ErrorFacts, invalidField, type Reason, TailraceError } from "../model/errors.ts";
import { settingName } from "../model/setting-name.ts";
import { consumersName } from "../model/stream-name.ts";
import type { StreamSettings, VersionedSettings } from "../model/stream-settings.ts";
import { auditName } from "./audit-settings.ts";
import type { Verdict } from "./producers.ts";
import { differentSettings, shownSetting } from "./settings.ts";

/** Where a stream starts and ends. */
export interface StreamOffsets {
  readonly logStart: number;
  readonly nextOffset: number;
}

/** No stream has the name, or the stream was deleted. */
export function streamNotFound(name: string, why = "no stream has this name", facts: ErrorFacts = {}): TailraceError {
  const words = { what: `Cannot find stream "${name}"`, why, todo: notFoundHint(name) };
  return new TailraceError("stream_not_found", words, { ...facts, stream: name });
}

export function streamExpired(name: string): TailraceError {
  return streamNotFound(name, "it has expired", { fate: "nothing_written" });
}

/** An append needs a renewal of its stream, and that has failed with `cause`. */
export function notRenewed(name: string, cause: unknown): TailraceError {
  const what = `Cannot append to stream "${name}"`;
  const facts = { stream: name, fate: "nothing_written" } as const;
  if (cause instanceof TailraceError && cause.reason === "disk_full") {
    return new TailraceError("disk_full", { what, why: cause.why, todo: cause.todo }, facts);
  }
  const why = "its idle lifetime must be renewed first, and the cluster's leader did not confirm that";
  const todo = "Try again. If that doesn't help, check that this node can reach a majority of the cluster's voters";
  return new TailraceError("not_ready", { what, why, todo }, { ...facts, retryAfterMs: 200 });
}

export function expiresInThePast(name: string, expiresAtMicros: number): TailraceError {
  const why = `stream "${name}" would expire at ${new Date(expiresAtMicros / 1000).toISOString()}, which has passed`;
  const whyWithoutView = `stream "${name}" would expire at a time which has passed`;
  const hint = "Give a later time, or change the defaults of the stream's prefix";
  return invalidField("settings.expires_at", why, hint).withFacts({ whyWithoutView });
}

function notFoundHint(name: string): string {
  switch (name) {
    case auditName:
      return "Try again later: the stream is created with the first audit entry, if authentication is on";
    case consumersName:
      return "Try again later: the stream is created with the first cursor or group";
    default:
      return "Check the name, or create the stream first";
  }
}

/** The requested stream was deleted, and another one has its name now. */
export function streamReplaced(name: string, asked: number, id: number): TailraceError {
  const words = {
    what: `Stream "${name}" is not the one you asked for`,
    why: `the stream with id ${asked} was deleted, and the name now belongs to id ${id}`,
    todo: `To use the new stream, send stream_id ${id} or leave stream_id out`,
  };
  return new TailraceError("stream_replaced", words, { stream: name, streamId: id, fate: "nothing_written" });
}

export function belowLogStart(name: string, offset: number, facts: StreamOffsets): TailraceError {
  const words = {
    what: `Cannot read stream "${name}" from offset ${offset}`,
    why: `the stream starts at offset ${facts.logStart}, and the next offset is ${facts.nextOffset}`,
    todo: `Read from ${facts.logStart}`,
  };
  return new TailraceError("below_log_start", words, { stream: name, ...facts });
}

/** A stream as a reader finds it. */
interface ReadStream {
  readonly name: string;
  readonly logStart: number;
  readonly highWatermark: number;
  readonly branches: readonly Branch[];
}

export function pastEnd(stream: ReadStream, offset: number): TailraceError {
  const { name, logStart, highWatermark } = stream;
  const words = {
    what: `Cannot read stream "${name}" from offset ${offset}`,
    why: `the next offset is ${highWatermark}, and the stream starts at offset ${logStart}`,
    todo: rereadHint(stream, offset) ?? `Read from offset ${highWatermark} or an earlier one`,
  };
  return new TailraceError("past_end", words, readFacts(stream));
}

/** The records before `offset` are not those that the reader has seen. */
export function historyChanged(stream: ReadStream, offset: number, why: string): TailraceError {
  const todo =
    rereadHint(stream, offset) ??
    "Find out at which offset the cluster was restored or recovered, and reread from there";
  return new TailraceError(
    "history_changed",
    { what: `Stream "${stream.name}" has lost records`, why, todo },
    readFacts(stream),
  );
}

function rereadHint({ branches }: ReadStream, offset: number): string | undefined {
  const places = branches
    .filter((branch) => branch.offset < offset)
    .map((branch) => `to offset ${branch.offset} at ${new Date(branch.micros / 1000).toISOString()}`);
  if (places.length === 0) return undefined;
  const start =
    places.length === 1 ? "that offset if your last read was earlier" : "the lowest one since your last read";
  return `The stream was shortened ${places.join(", and ")}: reread from ${start}`;
}

function readFacts({ name, logStart, highWatermark, branches }: ReadStream): ErrorFacts {
  return { stream: name, logStart, nextOffset: highWatermark, ...(branches.length > 0 && { branches }) };
}

export function trimPastEnd(name: string, offset: number, facts: StreamOffsets): TailraceError {
  const words = {
    what: `Cannot trim stream "${name}" to offset ${offset}`,
    why: `the next offset is ${facts.nextOffset}`,
    todo: `Trim to offset ${facts.nextOffset} or an earlier one. Trimming to ${facts.nextOffset} removes all records`,
  };
  return new TailraceError("past_end", words, { stream: name, ...facts });
}

/** @param subject The thing being moved, such as `the cursor`. */
export function positionPastEnd(subject: string, name: string, offset: number, facts: StreamOffsets): TailraceError {
  const words = {
    what: `Cannot move ${subject} to offset ${offset} of stream "${name}"`,
    why: `the next offset is ${facts.nextOffset}`,
    todo: `Use offset ${facts.nextOffset} or an earlier one`,
  };
  return new TailraceError("past_end", words, { stream: name, ...facts });
}

export function systemStream(name: string, field: string, verb: string): TailraceError {
  const todo = "Use a name that does not begin with _";
  return invalidField(field, `"${name}" is a system stream, which can't be ${verb}`, todo);
}

/** The name belongs to a stream with other settings. */
export function streamExists(name: string, has: StreamSettings, asked: StreamSettings): TailraceError {
  const words = {
    what: `Cannot create stream "${name}"`,
    why: `it exists with other settings: ${differences(has, asked)}`,
    todo: "Use it as it is, change its settings, choose another name, or delete it first",
  };
  return new TailraceError("stream_exists", words, { stream: name });
}

export function beganElsewhere(name: string): TailraceError {
  const words = {
    what: `Cannot create stream "${name}"`,
    why: "it exists, and began at another offset",
    todo: "Use it as it is, choose another name, or delete it first",
  };
  return new TailraceError("stream_exists", words, { stream: name });
}

/** The name belongs to the draft of a fork. */
export function nameReserved(name: string): TailraceError {
  const words = {
    what: `Cannot create stream "${name}"`,
    why: "a fork of this name is being made",
    todo: "Try again when the fork is complete. If its copy was interrupted, the name is free within half a minute",
  };
  return new TailraceError("not_ready", words, { stream: name, fate: "nothing_written", retryAfterMs: 1000 });
}

function differences(has: StreamSettings, asked: StreamSettings): string {
  return differentSettings(has, asked)
    .map((row) => `${settingName(row.name)} is ${shownSetting(row, has)}, not ${shownSetting(row, asked)}`)
    .join("; ");
}

/** Another client changed the settings first. */
export function settingsChanged(name: string, expected: number, has: VersionedSettings): TailraceError {
  const words = {
    what: `Cannot change the settings of stream "${name}"`,
    why: `the version of the settings is ${has.version}, not ${expected}`,
    todo: `Read the current settings, then send the change again with version ${has.version}`,
  };
  return new TailraceError("settings_changed", words, { stream: name, settings: has });
}

/** The stream's next offset is not the one that the append expects. */
export function offsetTaken(name: string, expected: number, nextOffset: number): TailraceError {
  const words = {
    what: `Cannot append to stream "${name}" at offset ${expected}`,
    why: `the next offset is ${nextOffset}`,
    todo: `Read the end of the stream to see what was written first, then append at offset ${nextOffset}`,
  };
  return new TailraceError("offset_taken", words, { stream: name, nextOffset, fate: "nothing_written" });
}

/** The append doesn't have the stream's current fence token. */
export function fenced(name: string, given: Uint8Array, inForce: Uint8Array): TailraceError {
  const has = inForce.length > 0 ? "another fence token is in force" : "no fence token is in force";
  const why = given.length === 0 ? "a fence token is in force, and the append has none" : has;
  const takenOver =
    "Stop: another writer has taken over the stream. To take it over yourself, set your own fence token";
  const todo = inForce.length > 0 ? takenOver : "Append without a fence token, or set one first";
  const words = { what: `Cannot append to stream "${name}"`, why, todo };
  return new TailraceError("fenced", words, { stream: name, fence: inForce, fate: "nothing_written" });
}

/** @param producer The batch that the append's producer would have sent next, so that it can tell what is stored. */
export function streamClosed(
  name: string,
  nextOffset: number,
  closeReason: CloseReason,
  producer: ProducerPosition | undefined,
): TailraceError {
  const words = {
    what: `Cannot append to stream "${name}"`,
    why: `it is ${closedAs(closeReason)}, and ends at offset ${nextOffset}`,
    todo: "Append to another stream. A closed stream can't be opened again",
  };
  const facts = {
    stream: name,
    closeReason,
    nextOffset,
    ...(producer && { producer }),
    fate: "nothing_written",
  } as const;
  return new TailraceError("stream_closed", words, facts);
}

export function staleWriterSequence(name: string, last: Uint8Array): TailraceError {
  const words = {
    what: `Cannot append to stream "${name}"`,
    why: `the writer sequence is not above the last one, ${JSON.stringify(new TextDecoder().decode(last))}`,
    todo: 'Use a higher sequence. They are compared bytewise, so pad numbers with zeros: "10" is below "9"',
  };
  const facts = { stream: name, writerSequence: last, fate: "nothing_written" } as const;
  return new TailraceError("stale_writer_sequence", words, facts);
}

/** An earlier append of the pipeline was rejected, and so are all later ones. */
export function pipelineBroken(name: string): TailraceError {
  const words = {
    what: `Cannot append to stream "${name}"`,
    why: "an earlier append of the same call was rejected",
    todo: "See the error of the rejected append",
  };
  return new TailraceError("not_ready", words, { stream: name, fate: "nothing_written" });
}

/** The batch is not the producer's next one. */
export function notNext(
  name: string,
  sent: ProducerPosition,
  verdict: Exclude<Verdict, { kind: "next" | "duplicate" }>,
): TailraceError {
  const { epoch, sequence } = verdict.expected;
  const facts = { stream: name, producer: { id: sent.id, epoch, sequence }, fate: "nothing_written" } as const;
  const what = `Cannot append the producer's batch ${sent.sequence} of epoch ${sent.epoch} to stream "${name}"`;
  switch (verdict.kind) {
    case "stale_epoch": {
      const todo = "Stop: another writer has taken over as this producer. To take over again, begin a higher epoch";
      return new TailraceError("stale_epoch", { what, why: `the producer is now in epoch ${epoch}`, todo }, facts);
    }
    case "sequence_gap": {
      const todo = "Send the earlier batches first. If they are lost, begin a higher epoch";
      return new TailraceError("sequence_gap", { what, why: `the producer's next batch is ${sequence}`, todo }, facts);
    }
    case "unknown_producer": {
      const todo = "Read the stream to see whether the earlier batches are there, then begin at sequence 0";
      const why = "the stream has never seen this producer, or has forgotten it";
      return new TailraceError("unknown_producer", { what, why, todo }, facts);
    }
  }
}

export function nodeStopping(): TailraceError {
  const words = {
    what: "Cannot serve streams",
    why: "the node is stopping",
    todo: "Send the request to another node, or try again later",
  };
  return new TailraceError("not_ready", words, { retryAfterMs: 1000, fate: "nothing_written" });
}

/** Converts a `NoSpaceError` into a `disk_full` error. Other errors are returned unchanged. */
export function explainNoSpace(error: unknown, what: string, facts: ErrorFacts): unknown {
  if (!(error instanceof NoSpaceError)) return error;
  return new TailraceError("disk_full", { what, ...diskAdvice(error.code) }, { ...facts, fate: "nothing_written" });
}

/** Awaits `work`, and converts its error as `explainNoSpace` does. */
export async function orDiskFull<T>(work: Promise<T>, what: string, facts: ErrorFacts = {}): Promise<T> {
  try {
    return await work;
  } catch (error) {
    throw explainNoSpace(error, what, facts);
  }
}

/** Marks an error's outcome as unknown, because an earlier attempt may have succeeded. */
export function withUnknownOutcome(error: TailraceError): TailraceError {
  return error.withFacts({ fate: "unknown" });
}

/** Replacement texts for the `why` of errors that would reveal a stream's settings or offsets. */
const redactedCauses: Partial<Record<Reason, string>> = {
  stream_exists: "it exists with other settings",
  settings_changed: "the settings are not at the expected version",
  past_end: "the stream ends before this offset",
  history_changed: "it has a different record before this offset",
};

/** Removes the stream's settings and offsets from an error, for a caller who may not read the stream. */
export function withoutState(error: TailraceError): TailraceError {
  const { reason, facts } = error;
  const why = facts.whyWithoutView ?? redactedCauses[reason];
  if (why === undefined) return error;
  const todo =
    "To see the stream's settings and offsets, ask an administrator of the cluster for permission to read it";
  const { stream, field, fate } = facts;
  const known = { ...(stream && { stream }), ...(field && { field }), ...(fate && { fate }) };
  // Without its name, a permanent limit would look temporary.
  const limit = facts.limit && { name: facts.limit.name, value: 0 };
  return new TailraceError(reason, { what: error.what, why, todo }, { ...known, ...(limit && { limit }) });
}

/** A trim has removed the file with this batch. */
export function notStored(name: string, index: number, facts: StreamOffsets): TailraceError {
  const words = {
    what: `Cannot read the log of stream "${name}" from batch ${index}`,
    why: "that batch was trimmed",
    todo: "Get the current start of the log, and read from there",
  };
  return new TailraceError("below_log_start", words, { stream: name, ...facts });
}

/** This replica lacks records below its base, and can't find or fetch them. Another node may serve them. */
export class HistoryUnknownError extends TailraceError {}

/** Archived records are lost. Unlike a corrupt log, no other replica can help. */
export class ArchiveDamageError extends TailraceError {}

export function leftTheDisk(name: string, offset: number): HistoryUnknownError {
  const words = {
    what: `Cannot read stream "${name}" from offset ${offset}`,
    why: "that record is not on this node's disk, and the node is still catching up with the stream's leader",
    todo: "Try again in a moment, or ask another node",
  };
  return new HistoryUnknownError("not_ready", words, { stream: name, retryAfterMs: 200 });
}

export function noArchiveHere(name: string): HistoryUnknownError {
  const words = {
    what: `Cannot read the archived records of stream "${name}"`,
    why: "this node was started without an archive",
    todo: "Restart the node with --archive and the location of the cluster's archive",
  };
  return new HistoryUnknownError("not_ready", words, { stream: name, retryAfterMs: 1000 });
}

/** @param obstacle Why the leader can't list the records again. A reader doesn't know that. */
export function lostBeforeBase(
  name: string,
  startOffset: number,
  baseOffset: number,
  obstacle?: string,
): ArchiveDamageError {
  const gap = `offsets ${startOffset} to ${baseOffset - 1} are neither on the disk nor in the list of its archive`;
  const begin = obstacle
    ? "Restore"
    : 'They return by themselves if the archive has them all. If "tailrace archive status" reports a loss, restore';
  const words = {
    what: `Stream "${name}" has lost records`,
    why: obstacle ? `${gap}, and ${obstacle}` : gap,
    todo: `${begin} a backup, or copy what is left with "tailrace archive salvage". To give up all records below offset ${baseOffset} instead, trim the stream there`,
  };
  return new ArchiveDamageError("damaged", words, { stream: name, needsArchive: true });
}

export function nameHasForks(name: string): TailraceError {
  const words = {
    what: `Cannot create stream "${name}"`,
    why: "a deleted stream of this name still has forks",
    todo: "Choose another name, or delete the forks. REST and the RPCs can create it without that",
  };
  return new TailraceError("stream_exists", words, { stream: name });
}

/** For work that has outlasted the objects of an idle stream. */
export function streamDropped(stream: string): TailraceError {
  const words = { what: `Cannot use stream "${stream}" now`, why: "it has just become idle", todo: "Try again" };
  return new TailraceError("not_ready", words, { stream, fate: "nothing_written" });
}
