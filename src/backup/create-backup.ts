/**
 * Copies the logs of a running cluster. The logs can't be captured at a single instant, so the order
 * matters: copy the cursors, then copy the catalogue, and only then fetch the end of each stream. That way no cursor is
 * past the end of its stream, or belongs to a stream that the catalogue lacks.
 * @module
 */

import { type Inventory, noteDamage, takeInventory } from "../archive/inventory.ts";
import {
  backupNames,
  isStored,
  type Manifest,
  nameAt,
  removeManifest,
  type Selection,
  writeManifest,
} from "../archive/manifest.ts";
import type { Store } from "../archive/store.ts";
import { present } from "../base/assert.ts";
import { concurrently } from "../base/concurrently.ts";
import { counted, hex } from "../base/units.ts";
import type { Gap } from "../model/archive-list.ts";
import { branchedMicros } from "../model/branch.ts";
import { consumersName, metaName } from "../model/stream-name.ts";
import { featuresUpTo, firstLevel } from "../wire/features.ts";
import { BackupError } from "./backup-error.ts";
import { lastChangeMicros, readCatalogue, readOn } from "./catalogue.ts";
import type { CopyContext } from "./copy-context.ts";
import { forEachLog } from "./for-each-log.ts";
import { type Hold, hasArchived } from "./hold.ts";
import { LogCopier } from "./log-copier.ts";
import { idleLogsMax, type LogRange, NoLeaderError } from "./log-source.ts";
import { checkMatches, isChosen } from "./selection.ts";

interface Copied {
  readonly manifest: Manifest;
  /** The ids in the copied catalogue, also those of the streams that were not chosen. */
  readonly streamIds: ReadonlySet<number>;
  /** The records that the backup lacks, because their streams no longer list them. */
  readonly gaps: readonly (Gap & { readonly name: string })[];
}

type NamedId = Pick<LogRange, "id" | "name">;

const rangesAtOnce = 32;
/** Maximum number of passes over the logs. A further pass is needed if a piece is removed or found damaged meanwhile. */
const passesMax = 5;

export type NewHold = (store: Store, name: string) => Hold;

export async function createBackup(
  context: CopyContext,
  selection: Selection | undefined,
  newHold: NewHold,
): Promise<Copied> {
  const { store } = context;
  for (let pass = 0; pass < passesMax; pass++) {
    const name = nameAt(new Date());
    const hold = newHold(store, name);
    let copied: Copied | undefined;
    try {
      const candidate = await copyLogs(context, { name, selection }, hold);
      if (candidate !== undefined && (await publish(context, candidate.manifest, hold))) copied = candidate;
    } finally {
      if (copied === undefined) await hold.release();
    }
    if (copied !== undefined) return copied;
  }
  const why = `files that it needs were missing, damaged or being removed afterwards, or streams were recovered, ${passesMax} times in a row`;
  const hint = "Check the destination's disk, and that nothing else deletes files there. Then run the command again";
  throw new BackupError(`Cannot complete a backup in ${store.name}: ${why}. ${hint}.`);
}

/** Writes the manifest, and returns whether it stays. `prune.ts` explains why the pieces are checked after that. */
async function publish({ store, replaced, tally }: CopyContext, manifest: Manifest, hold: Hold): Promise<boolean> {
  const { name, logs } = manifest;
  const hasPieces = ({ usable }: Inventory) => logs.every(({ pieces }) => pieces.every((piece) => usable.has(piece)));
  // For pieces, the first check only keeps a manifest that is bound to be withdrawn from ever being visible. For
  // archived objects it is enough, because it follows their hold.
  const isComplete = await takeInventory(store, replaced, tally.step).then(
    (inventory) => hasPieces(inventory) && hasArchived(store, logs, inventory.removing),
  );
  if (!isComplete || (await backupNames(store)).includes(name)) return false;
  const written = await hold.beforeRelease(() => writeManifest(store, manifest));
  if (hasPieces(await takeInventory(store, replaced, tally.step))) return await isStored(store, name, written);
  await removeManifest(store, name);
  return false;
}

/**
 * Undefined if another pass is needed: the store's copy of the catalogue is damaged, the hold came too late, or a stream
 * has branched meanwhile.
 */
async function copyLogs(
  context: CopyContext,
  { name, selection }: Pick<Manifest, "name" | "selection">,
  hold: Hold,
): Promise<Copied | undefined> {
  const { source, store, replaced, tally } = context;
  const inventory = await takeInventory(store, replaced, tally.step);
  if (inventory.coldCount > 0) {
    const what = `${store.name} has ${counted(inventory.coldCount, "file")} in a cold storage class, which a restore can't read`;
    context.notify(`${what}. This backup copies those that it needs again. Remove the lifecycle rule that moves them.`);
  }
  const copier = new LogCopier(context, inventory);
  const beginMicros = await lastChangeMicros(source);
  const consumers = isChosen(selection, consumersName)
    ? await copier.copy(await source.rangeOf(consumersName))
    : undefined;
  const meta = present(await copier.copy(await source.rangeOf(metaName)), "the cluster has no catalogue");
  // Take the list of streams from the copied catalogue. ListStreams could be answered by a lagging node, and the backup
  // would then silently omit streams.
  const { seen, damage } = await readCatalogue(store, meta);
  for (const { key, fault } of damage) await noteDamage(store, key, fault);
  if (damage.length > 0 || seen.lacksPages) return undefined;
  const all: NamedId[] = [];
  for (const { id, creation, isDeleting, fork } of seen.catalogue.values())
    if (!isDeleting && !fork?.isDraft) all.push({ id, name: creation.name });
  checkMatches(selection, all, "the cluster");
  const streams = all.filter(({ name }) => name !== consumersName && isChosen(selection, name));
  const ranges = await rangesOf(context, streams, seen.features.has("many_streams"));
  const clusterId = hex(present(seen.clusterId, "the catalogue has no cluster id"));
  // The cluster may have begun to use its archive after the catalogue was copied.
  const ids = { clusterId, archiveId: seen.archiveId ? hex(seen.archiveId) : clusterId };
  if (!(await hold.set(ranges, ids))) return undefined;
  const copies = await forEachLog(
    ranges,
    (range) => (range?.archived ? Number.POSITIVE_INFINITY : (range?.bytes ?? 0)),
    (range) => copier.copy(range),
    tally.step("copying streams", ranges.length),
  );
  // A copy that a trim has overtaken has a later range.
  if (!(await hold.set(copies, ids))) return undefined;
  const logs = [meta, consumers, ...copies].filter((log) => log !== undefined);
  const archiveId = seen.archiveId || logs.some(({ archived }) => archived) ? ids.archiveId : undefined;
  const needs = [...seen.features].filter((feature) => !featuresUpTo(firstLevel).includes(feature));
  const manifest = {
    name,
    clusterId,
    archiveId,
    logs,
    selection,
    policy: seen.facts.policy ?? null,
    ...(needs.length > 0 && { needs }),
  };
  const streamIds = new Set(seen.catalogue.keys());
  // Consumers from before a loss would skip the records that came after it.
  await readOn(source, meta, seen);
  const hasBranched = streams.some(({ id }) => branchedMicros(seen.catalogue.get(id)?.branches ?? []) > beginMicros);
  const gaps = ranges.flatMap((range) => (range?.gap ? { name: range.name, ...range.gap } : []));
  return hasBranched ? undefined : { manifest, streamIds, gaps };
}

/**
 * @param mayBeDormant Otherwise each stream has a leader anyway.
 * @throws {NoLeaderError} Names all streams without a leader, so that one `--exclude` is enough.
 */
async function rangesOf(
  { source, tally }: CopyContext,
  streams: readonly NamedId[],
  mayBeDormant: boolean,
): Promise<(LogRange | undefined)[]> {
  const leaderless: string[] = [];
  const ranges: (LogRange | undefined)[] = [];
  const countDone = tally.step("finding the ends of streams", streams.length);
  for (let at = 0; at < streams.length; at += idleLogsMax) {
    const page = streams.slice(at, at + idleLogsMax);
    const idleLogs = mayBeDormant ? await source.idleLogs(page.map(({ id }) => id)) : undefined;
    const found = await concurrently(page, rangesAtOnce, async ({ id, name }) => {
      try {
        return await source.rangeOf(name, id, { isPatient: leaderless.length === 0, idle: idleLogs?.get(id) });
      } catch (error) {
        if (!(error instanceof NoLeaderError)) throw error;
        leaderless.push(name);
        return undefined;
      } finally {
        countDone();
      }
    });
    ranges.push(...found);
  }
  if (leaderless.length > 0) throw new NoLeaderError(leaderless.sort());
  return ranges;
}
