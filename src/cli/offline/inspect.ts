/**
 * `tailrace inspect DIR`: shows the contents of a stopped node's folder. It reads the folder as `verify` does, and
 * changes nothing.
 * @module
 */

import { formatVersion } from "../../log/format/format.ts";
import type { ReplayedGroup } from "../../log/journal/journal-replay.ts";
import { keptBytesOf } from "../../model/archive-list.ts";
import type { StoredBatch } from "../../model/batch.ts";
import type { FactsSeen } from "../../offline/check/facts-seen.ts";
import type { CheckedFolder } from "../../offline/check/folder-check.ts";
import type { CheckedJournal } from "../../offline/check/journal-check.ts";
import type { PlacedFrame } from "../../offline/check/journal-frames.ts";
import type { CheckedLog } from "../../offline/check/log-check.ts";
import type { BatchPlace } from "../../offline/check/log-findings.ts";
import type { StreamsSeen } from "../../offline/check/streams-seen.ts";
import { isCorrupt } from "../../offline/report.ts";
import { votersIn } from "../../wire/own-log.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { standardOutput } from "../common/output.ts";
import { batchView } from "./batch-view.ts";
import { JournalFacts } from "./frame-facts.ts";
import { hex, LogSummary, timeOf } from "./log-summary.ts";
import { plainLines } from "./plain-text.ts";
import { checkWithProgress } from "./verify.ts";

export interface InspectOptions {
  /** Name or id. */
  readonly stream?: string;
  readonly batch?: number;
  readonly frames?: boolean;
  readonly json?: boolean;
}

/** Facts collected during the check of the folder. */
interface Collected {
  readonly journal: JournalFacts;
  readonly streams: Map<number, LogSummary>;
  /** Batches with the requested index, by stream. */
  readonly batches: Map<number, object>;
  /** The rows of the logs that the check has not kept. */
  readonly rows: StreamRow[];
}

type StreamRow = ReturnType<typeof rowOf>;

/** Runs the command; resolves with the exit code. */
export async function inspectFolder(folder: string, options: InspectOptions): Promise<number> {
  if (options.batch !== undefined && options.stream === undefined) {
    throw new CommandError("--batch needs --stream, with the name or id of a stream.", exitCodes.usage);
  }
  const collected: Collected = { journal: new JournalFacts(), streams: new Map(), batches: new Map(), rows: [] };
  const visit = (batch: StoredBatch, place: BatchPlace) => {
    const facts = collected.streams.get(batch.group) ?? new LogSummary();
    collected.streams.set(batch.group, facts);
    facts.visit(batch, place);
    if (batch.index === options.batch) collected.batches.set(batch.group, batchView(batch, place));
  };
  const { stream } = options;
  const wants = (group: number, names: StreamsSeen) => stream === undefined || isNamed(stream, group, names);
  const visitFrame = (frame: PlacedFrame) => collected.journal.visit(frame);
  const takeFaultless = (log: CheckedLog) => {
    collected.rows.push(rowOf(log, collected));
    collected.streams.delete(log.known.group);
  };
  const wanted = { wants, visit, visitFrame, ...(stream === undefined && { takeFaultless }) };
  return await checkWithProgress(folder, wanted, async (checked) => {
    const view = viewOf(checked, collected, options);
    await standardOutput().write(`${options.json ? JSON.stringify(view) : plainLines(view).join("\n")}\n`);
    if (isCorrupt(checked)) {
      process.stderr.write(`tailrace: ${checked.path} is corrupt. Run "tailrace verify" to see where\n`);
    }
    return exitCodes.ok;
  });
}

function viewOf(checked: CheckedFolder, collected: Collected, options: InspectOptions): object {
  if (options.stream === undefined) return folderView(checked, collected, options.frames === true);
  const log = chosen(checked, options.stream);
  const { group } = log.known;
  if (options.batch === undefined) return streamView(checked, log, collected.streams.get(group) ?? new LogSummary());
  const batch = collected.batches.get(group);
  if (batch) return batch;
  const { base } = log.known;
  const range = log.end ? `${base.index} to ${log.end.index - 1}` : "none";
  throw new CommandError(
    `stream ${options.stream} has no valid batch ${options.batch} in this folder. Its batches: ${range}.`,
  );
}

/** Whether the user's `stream` argument, a name or an id, refers to the stream whose id is `group`. */
function isNamed(stream: string, group: number, names: StreamsSeen): boolean {
  return names.of(group) === stream || String(group) === stream;
}

function chosen({ logs, names }: CheckedFolder, stream: string): CheckedLog {
  const named = logs.filter(({ known }) => isNamed(stream, known.group, names));
  const log = named.find(({ known }) => names.of(known.group) === stream) ?? named[0];
  if (log) return log;
  throw new CommandError(
    `this folder has no stream ${stream}. Leave out --stream to list its streams.`,
    exitCodes.notFound,
  );
}

function folderView(checked: CheckedFolder, collected: Collected, withFrames: boolean): object {
  const { path, id, journal, logs, names } = checked;
  return {
    folder: path,
    format: formatVersion,
    nodeId: id.id?.nodeId ?? "unreadable",
    diskId: id.id ? hex(id.id.diskId) : "unreadable",
    ...(journal ? { journal: journalView(journal, collected.journal, withFrames) } : {}),
    streams: [...logs.map((log) => rowOf(log, collected)), ...collected.rows]
      .sort((a, b) => a.id - b.id)
      .map((row) => Object.assign(row, { name: names.of(row.id) ?? "-" })),
  };
}

function rowOf(
  { known, segments, end, tailBatches, records, bytes }: CheckedLog,
  { streams }: Pick<Collected, "streams">,
) {
  return {
    id: known.group,
    name: "",
    segments: segments.length,
    records,
    bytes,
    nextOffset: end?.offset ?? known.base.offset,
    nextIndex: end?.index ?? known.base.index,
    tailBatches,
    lastAppend: timeOf(streams.get(known.group)?.lastMicros ?? 0),
  };
}

function journalView({ ring, isClean }: CheckedJournal, facts: JournalFacts, withFrames: boolean): object {
  const { newest, runs, live } = ring;
  return {
    cleanStop: isClean,
    incarnation: newest?.incarnation ?? 0,
    newestFrame: newest?.last ?? 0,
    freed: newest?.freed ?? 0,
    files: runs.map((run) => ({
      file: `journal/${run.slot}`,
      bytes: run.sizeBytes,
      firstFrame: run.first,
      lastFrame: run.last,
      state: live.includes(run) ? "counts" : "free",
    })),
    records: facts.records,
    ...(withFrames ? { frames: facts.frames } : {}),
  };
}

function streamView(checked: CheckedFolder, log: CheckedLog, facts: LogSummary): object {
  const { known, segments, end, tailBatches, batches, records, bytes } = log;
  const { group, logNumber, base, flushed } = known;
  return {
    name: checked.names.of(group) ?? "-",
    id: group,
    ...(facts.closeReason && { closed: true, closeReason: facts.closeReason }),
    logNumber,
    batches,
    records,
    bytes,
    base,
    ...archiveView(checked.names.streamFacts.get(group)),
    snapshot: snapshotView(checked.names.streamFacts.get(group)),
    end: end && { index: end.index, offset: end.offset, term: end.term, digest: hex(end.digest) },
    mark: {
      index: flushed.end.index,
      offset: flushed.end.offset,
      segment: flushed.segment,
      position: flushed.position,
      term: flushed.end.term,
      time: timeOf(flushed.end.appendTimeMicros),
      committed: flushed.commitIndex,
      digest: hex(flushed.end.digest),
    },
    cutOpen: known.hasOpenTruncation,
    ...hardStateView(checked.journal?.groups.get(group)),
    kinds: facts.kinds,
    tail: { batches: tailBatches, firstIndex: tailBatches > 0 && end ? end.index - tailBatches : undefined },
    segments: segments.map(({ firstIndex, sizeBytes }, i) => ({
      firstIndex,
      bytes: sizeBytes,
      sealed: i < segments.length - 1,
    })),
    checkpoints: facts.checkpoints,
    producers: facts.producers,
    lastCheckpoint: facts.checkpoint,
    controlBatchesAfter: facts.later,
  };
}

/** The archived records, as the log lists them. */
function archiveView(seen: FactsSeen | undefined): object {
  if (seen?.list === undefined) return {};
  const { list, logStart, offsets } = seen;
  return { logStart, archive: { version: list.version, ...offsets, bytes: keptBytesOf(list) } };
}

function snapshotView(seen: FactsSeen | undefined): object | undefined {
  if (seen?.snapshot === undefined) return undefined;
  const { offset, index, sizeBytes, contentType, appendTimeMicros, hash } = seen.snapshot;
  return { offset, index, sizeBytes, contentType, saved: timeOf(appendTimeMicros), hash: hex(hash) };
}

/** The replica's hard state in the journal. */
function hardStateView(group: ReplayedGroup | undefined): object {
  if (!group) return {};
  const { vote, generation, floor, note, hasFiles } = group.state;
  const { votedFor } = vote;
  return {
    vote: { term: vote.term, ...(votedFor ? { diskId: hex(votedFor.diskId), life: votedFor.generation } : {}) },
    life: generation,
    floor,
    placed: hasFiles,
    note: votersIn(note).map((voter) => ({ diskId: hex(voter.diskId), life: voter.generation })),
  };
}
