/**
 * Closes the gap between the end of a stream's list and its base, which a repair, a restore or a recovery has left. The
 * log has the digests at both ends of the gap, so it can verify the pieces in between without their list.
 * @module
 */

import { hex } from "../../base/units.ts";
import { type ArchiveList, type ArchiveObject, endOf, noHash, shortened } from "../../model/archive-list.ts";
import type { Replica } from "../../replica/replica.ts";
import type { StreamLog } from "../../stream/stream-log.ts";
import { objectKeyOf, readObject } from "../objects.ts";
import { verified } from "../pieces.ts";
import { linkOf, listPieces } from "../stranded.ts";
import type { ArchiveContext } from "./context.ts";
import { ancestorsOf } from "./survey.ts";
import { basePositionOf, positionAfter, withFullPages } from "./upload.ts";

export interface Relisted {
  /** Reaches the base. */
  readonly list: ArchiveList;
  /** Of the added pieces. */
  readonly keys: ReadonlySet<string>;
}

const retryMinMs = 60_000;
/** An attempt may download terabytes, so the pause after it is this many times as long. */
const pauseFactor = 10;

/** Returns the reason if the gap stays. @throws {ArchiveError} */
export async function relist(
  context: ArchiveContext,
  log: StreamLog,
  replica: Replica,
  list: ArchiveList,
): Promise<Relisted | string> {
  const { clock, gaps } = context;
  const [known, startMs] = [gaps.get(replica), clock.monotonicMs()];
  if (known !== undefined && startMs < known.retryAtMs) return known.why;
  const result = await verifyGap(context, log, replica, list);
  const nowMs = clock.monotonicMs();
  if (typeof result === "string")
    gaps.set(replica, { why: result, retryAtMs: nowMs + Math.max(pauseFactor * (nowMs - startMs), retryMinMs) });
  return result;
}

async function verifyGap(
  context: ArchiveContext,
  log: StreamLog,
  replica: Replica,
  list: ArchiveList,
): Promise<Relisted | string> {
  const { store, ownership, pause } = context;
  const { group } = replica;
  const lacking = "the archive lacks some of their objects";
  let end = endOf(list);
  const base = await basePositionOf(replica, 0);
  await ownership.checkReadable();
  const pieces = await listPieces(
    store,
    group,
    (piece) => piece.startIndex >= end.index && piece.endIndex <= base.index,
  );
  const { keys } = ancestorsOf([{ index: base.index, digest: hex(base.digest) }], pieces);
  const chain = pieces.filter(({ key }) => keys.has(key));
  if (!chain[0] || linkOf(chain[0].startIndex, chain[0].startDigest) !== linkOf(end.index, hex(end.digest)))
    return lacking;
  await ownership.check();
  const entries = [...list.entries];
  let { first } = list;
  for (const { key } of chain) {
    log.checkServed();
    const bytes = await readObject(store, key);
    if (typeof bytes === "string") return `${key} is ${bytes}`;
    const run = verified(bytes, group, end);
    if (typeof run === "string") return `${key} is corrupt: ${run}`;
    const last = run.batches.reduce(positionAfter, end);
    // A copy, or the list would keep the piece in memory.
    const entry = { end: { ...last, digest: Uint8Array.from(last.digest) }, level: 0, hash: noHash };
    const piece: ArchiveObject = { ...entry, start: end };
    const isWhole = objectKeyOf(group, piece) === key && last.bytes - end.bytes === bytes.length;
    if (!isWhole) return `${key} is corrupt: its batches don't match its name`;
    const record = run.batches.find(({ recordCount }) => recordCount > 0);
    if (record) first ??= { piece, offset: end.offset, appendTimeMicros: record.appendTimeMicros };
    entries.push(entry);
    end = entry.end;
    await pause();
  }
  // Names are matched by a prefix of the digest, and anyone with access to the store can choose them.
  if (first === undefined || hex(end.digest) !== hex(base.digest)) return lacking;
  await ownership.check();
  return { list: await withFullPages(context, group, shortened({ ...list, entries }, first)), keys };
}
