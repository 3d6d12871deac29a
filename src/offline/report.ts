/**
 * Formats the result of a check as text and as JSON.
 * @module
 */
import { countBelow } from "../base/binary-search.ts";
import { counted, formatBytes, formatRecords, formatSeconds } from "../base/units.ts";
import { earlierRepairHint } from "../model/loss-plan.ts";
import { describeLoss, type Finding, type Lost } from "./check/finding.ts";
import type { CheckedFolder } from "./check/folder-check.ts";

export function isCorrupt({ findings }: CheckedFolder): boolean {
  return findings.some(({ kind }) => kind === "damage");
}

/** The findings that are corruption, without notes and leftovers of a crash. */
export function corruptionsIn({ findings }: CheckedFolder): Finding[] {
  return findings.filter(({ kind }) => kind === "damage");
}

export function findingLines(checked: CheckedFolder, finding: Finding): string[] {
  const { kind, file, position, what, group, lost, rightFile } = finding;
  if (rightFile !== undefined && group !== undefined) {
    const of = `        nothing is lost: the file belongs to ${describeStream(checked, group)}`;
    return [printable(`${kind.padEnd(6)}  ${file} ${what}`), of];
  }
  const place = position > 0 || kind === "damage" ? `${file}, byte ${position}` : file;
  const lines = [printable(`${kind.padEnd(6)}  ${place}: ${what}`)];
  if (kind !== "damage") return lines;
  const of = group === undefined ? "" : ` from ${describeStream(checked, group)}`;
  const dropped = lostByRepair(checked, finding);
  if (dropped) lines.push(`        lost${of}: ${describeLoss(dropped)}`);
  else if (group !== undefined) lines.push(`        affects ${describeStream(checked, group)}`);
  if (lost && dropped && dropped.endIndex > lost.endIndex)
    lines.push(
      `        the log is readable again from batch ${lost.endIndex} (offset ${lost.endOffset}) on, but a repair keeps only what precedes the corruption`,
    );
  return lines;
}

/** A repair truncates a log at its first gap. Undefined for any other finding. */
function lostByRepair({ logs }: CheckedFolder, finding: Finding): Lost | undefined {
  const log =
    finding.lost && logs[countBelow(logs.length, (at) => (logs[at]?.known.group ?? 0) < (finding.group ?? 0))];
  if (!log || log.findings.find(({ lost }) => lost) !== finding) return undefined;
  const [from, end] = [log.end ?? log.known.base, log.knownEnd];
  return { firstIndex: from.index, endIndex: end.index, firstOffset: from.offset, endOffset: end.offset };
}

/** Says when a running node loses less than a repair. */
export function startFirstLines(checked: CheckedFolder): string[] {
  const { journal, names } = checked;
  const hasOthers = names.voters.length > 1 || Boolean(names.facts.chosen.observers?.length);
  if (!hasOthers || journal?.isCorrupt !== false || !corruptionsIn(checked).some(({ lost }) => lost)) return [];
  return [
    'Other nodes may have the corrupt part. Start this node and all others first: it may then repair itself, and lose nothing, even if each copy is corrupt in another place. Repair the folder only if the node or "tailrace cluster status" keeps asking for it',
    earlierRepairHint,
  ];
}

/** Names a stream in a message. */
export function describeStream({ names }: CheckedFolder, group: number): string {
  const name = names.of(group);
  return name === undefined ? `the stream with id ${group}` : `stream "${printable(name)}" (id ${group})`;
}

/** The last line of the report. */
export function summaryLine(checked: CheckedFolder, elapsedMs: number): string {
  const { totals, bytes } = checked;
  const count = corruptionsIn(checked).length;
  const verdict = count === 0 ? "intact" : `corrupt in ${count} ${count === 1 ? "place" : "places"}`;
  const { logs, batches, records } = totals;
  const rate = `${formatBytes(Math.round((bytes / Math.max(elapsedMs, 1)) * 1000))}/s`;
  const what = `${counted(logs, "log")}, ${counted(batches, "batch", "batches")}, ${formatRecords(records)}`;
  return `${verdict}: ${what}, ${formatBytes(bytes)} in ${formatSeconds(elapsedMs)}, ${rate}`;
}

/** The output of `verify --json`. Serialization drops the fields that are `undefined`. */
export function jsonOfCheck(checked: CheckedFolder, elapsedMs: number): object {
  const { path, journal, totals, findings, names, bytes } = checked;
  return {
    folder: path,
    whole: !isCorrupt(checked),
    cleanStop: journal?.isClean ?? false,
    ...totals,
    bytes,
    seconds: Math.round(elapsedMs) / 1000,
    findings: findings.map((finding) => {
      const { kind, file, position, group: streamId, what, lost, rightFile } = finding;
      const stream = streamId === undefined ? undefined : names.of(streamId);
      return {
        kind,
        file,
        position,
        streamId,
        stream,
        what,
        lost,
        lostByRepair: lostByRepair(checked, finding),
        rightFile,
      };
    }),
  };
}

/** Escapes control characters, which could move a terminal's cursor or forge a line. */
export function printable(text: string): string {
  return text.replace(/\p{Cc}/gu, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`);
}
