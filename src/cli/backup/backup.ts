/**
 * `tailrace backup`: copies the logs of a running cluster. The logs can't be captured at a single instant, so the order
 * matters: copy the cursors, then copy the catalogue, and only then fetch the end of each stream. That way no cursor is
 * past the end of its stream, or belongs to a stream that the catalogue lacks.
 * @module
 */

import { existsSync } from "node:fs";
import { stat } from "node:fs/promises";
import * as path from "node:path";
import { holdsFolder } from "../../archive/holds.ts";
import { type Inventory, noteDamage, takeInventory } from "../../archive/inventory.ts";
import {
  backupNames,
  countOf,
  isStored,
  type Manifest,
  nameAt,
  piecesOf,
  removeManifest,
  type Selection,
  writeManifest,
} from "../../archive/manifest.ts";
import { archiveFolder } from "../../archive/objects.ts";
import { keyOf } from "../../archive/pieces.ts";
import type { Store } from "../../archive/store.ts";
import { coldHint } from "../../archive/unreadable-error.ts";
import { readCatalogue } from "../../backup/catalogue.ts";
import type { CopyContext } from "../../backup/copy-context.ts";
import { Hold, hasArchived } from "../../backup/hold.ts";
import { LogCopier } from "../../backup/log-copier.ts";
import { type LogRange, LogSource, NoLeaderError } from "../../backup/log-source.ts";
import { prune } from "../../backup/prune.ts";
import { checkMatches, consumersName, flagsOf, isChosen, metaName, selectionOf } from "../../backup/selection.ts";
import { withProgress } from "../../backup/tally.ts";
import { present } from "../../base/assert.ts";
import { concurrently, forEachLog } from "../../base/concurrently.ts";
import { settlesWithin } from "../../base/sleep.ts";
import { counted, formatBytes, hex } from "../../base/units.ts";
import type { NodeClient } from "../../client/common/client.ts";
import { systemClock } from "../../host/clock.ts";
import type { StoredStream } from "../../wire/catalogue.ts";
import { withCluster } from "../common/cluster-connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { standardOutput } from "../common/output.ts";
import { stopSignal } from "../common/stop-signal.ts";
import { jsonOf } from "./manifest-json.ts";
import { recordStart, recordSuccess } from "./metrics-file.ts";
import { openStore } from "./open-store.ts";

interface BackupOptions extends ClientOptions, Partial<Selection> {
  /** Number of the cluster's backups to keep; by default all. */
  readonly keep?: number;
  readonly metricsFile?: string;
}

interface Copied {
  readonly manifest: Manifest;
  /** The ids in the copied catalogue, also those of the streams that were not chosen. */
  readonly streamIds: ReadonlySet<number>;
}

const rangesAtOnce = 32;
/** Maximum number of passes over the logs. A further pass is needed if a piece is removed or found damaged meanwhile. */
const passesMax = 5;
/** How long a stopped backup tries to release its hold. Docker kills a process 10 s after SIGTERM. */
const releaseMaxMs = 5_000;

type NewHold = (store: Store, name: string) => Hold;

/** Returns the exit code. SIGINT and SIGTERM abandon the copy, and release its hold. */
export async function backUp(place: string, options: BackupOptions): Promise<number> {
  const stop = stopSignal();
  let hold: Hold | undefined;
  const newHold: NewHold = (store, name) => {
    hold = new Hold(store, name, stop.signal);
    return hold;
  };
  await Promise.race([backUpAndPrune(place, options, newHold), stop.requested]);
  if (stop.exitCode === undefined) return exitCodes.ok;
  if (hold?.isSet) await releaseStopped(hold, place);
  return stop.exitCode;
}

async function releaseStopped(hold: Hold, place: string): Promise<void> {
  notice(`Stopping within ${releaseMaxMs / 1000} s.`);
  const released = hold.release();
  if ((await settlesWithin(systemClock, released, releaseMaxMs)) && (await released)) return;
  const hint = `Run "tailrace backup ${place} --list" to see whether it is left without a backup`;
  notice(`Cannot release the hold ${holdsFolder}${hold.name} in ${place}. ${hint}.`);
}

async function backUpAndPrune(place: string, options: BackupOptions, newHold: NewHold): Promise<void> {
  const { server, keep, json, metricsFile } = options;
  const selection = selectionOf(options);
  const labels = { place, server: new URL(server[0]).origin, selection: flagsOf(selection) };
  if (metricsFile !== undefined) await recordStart(metricsFile, labels);
  const store = openStore(place);
  if (["id", "journal"].every((name) => existsSync(`${place}/${name}`))) {
    const hint = "Give the folder or bucket where the backups should be kept, preferably on another disk";
    throw new CommandError(
      `Cannot keep backups in ${place}: it is the data folder of a node. ${hint}.`,
      exitCodes.usage,
    );
  }
  await checkArchiveUser(place);
  const earlier = await backupNames(store);
  const copy = (client: NodeClient) =>
    withProgress(
      async (tally) => {
        const context = { source: new LogSource(client, notice), store, tally, replaced: new Set<string>() };
        const copied = await createBackup(context, selection, newHold);
        return { ...copied, copiedBytes: tally.bytes, replaced: [...context.replaced] };
      },
      { isQuiet: json === true },
    );
  const { manifest, streamIds, copiedBytes, replaced } = await withCluster(server, copy, { discovers: true });
  if (metricsFile !== undefined) await recordSuccess(metricsFile, labels, new Date());
  const print = (line: string) => standardOutput().write(`${line}\n`);
  if (!json) {
    await print(
      `created backup ${manifest.name} in ${place}: ${contentOf(manifest)}, ${formatBytes(copiedBytes)} copied`,
    );
    if (replaced.length > 0) await print(`replaced ${counted(replaced.length, "damaged file")}`);
  }
  const { removed = [], cold = [] } =
    keep === undefined ? {} : await prune(store, { newest: manifest, streamIds, earlier, keep });
  if (cold.length > 0) {
    const what = `${place} has ${counted(cold.length, "manifest")} in a cold storage class, beginning with backups/${cold[0]}.json`;
    notice(
      `${what}. --keep frees no space, because such a backup may need any file. ${coldHint}. Or delete those manifests.`,
    );
  }
  if (json) await print(JSON.stringify({ ...jsonOf(manifest), copiedBytes, replaced, removed }));
  else for (const old of removed) await print(`removed backup ${old}`);
}

/** A folder's files are private to their owner. The nodes could not read what another user adds to their archive. */
async function checkArchiveUser(place: string): Promise<void> {
  const self = process.geteuid?.();
  if (self === undefined || place.startsWith("s3://")) return;
  const folder = path.join(place, archiveFolder);
  // The store reports a folder that can't be accessed.
  const { uid } = await stat(folder).catch(() => ({ uid: self }));
  if (uid === self) return;
  const why = `${folder} belongs to user ${uid}, who could not read the files that user ${self} adds`;
  const hint = `Run the command as that user, such as with "sudo -u '#${uid}'", after "chown -R ${uid}" if the place has earlier backups. Or give another place`;
  throw new CommandError(`Cannot keep backups in ${place}: ${why}. ${hint}.`, exitCodes.usage);
}

async function createBackup(context: CopyContext, selection: Selection | undefined, newHold: NewHold): Promise<Copied> {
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
  const why = `files that it needs were missing, damaged or being removed afterwards, ${passesMax} times in a row`;
  const hint = "Check the destination's disk, and that nothing else deletes files there. Then run the command again";
  throw new CommandError(`Cannot complete a backup in ${store.name}: ${why}. ${hint}.`);
}

/** Writes the manifest, and returns whether it stays. `prune.ts` explains why the pieces are checked after that. */
async function publish({ store, replaced }: CopyContext, manifest: Manifest, hold: Hold): Promise<boolean> {
  const { name, logs } = manifest;
  const hasPieces = ({ usable }: Inventory) => piecesOf(manifest).every((piece) => usable.has(keyOf(piece)));
  // For pieces, the first check only keeps a manifest that is bound to be withdrawn from ever being visible. For
  // archived objects it is enough, because it follows their hold.
  const inventory = await takeInventory(store, replaced);
  const isComplete = hasPieces(inventory) && (await hasArchived(store, logs, inventory.removing));
  if (!isComplete || (await backupNames(store)).includes(name)) return false;
  await hold.beforeRelease(() => writeManifest(store, manifest));
  if (hasPieces(await takeInventory(store, replaced))) return await isStored(store, manifest);
  await removeManifest(store, name);
  return false;
}

/** Undefined if another pass is needed: the store's copy of the catalogue is damaged, or the hold came too late. */
async function copyLogs(
  context: CopyContext,
  { name, selection }: Pick<Manifest, "name" | "selection">,
  hold: Hold,
): Promise<Copied | undefined> {
  const { source, store, replaced } = context;
  const inventory = await takeInventory(store, replaced);
  if (inventory.coldCount > 0) {
    const what = `${store.name} has ${counted(inventory.coldCount, "file")} in a cold storage class, which a restore can't read`;
    notice(`${what}. This backup copies those that it needs again. Remove the lifecycle rule that moves them.`);
  }
  const copier = new LogCopier(context, inventory);
  const consumers = isChosen(selection, consumersName)
    ? await copier.copy(await source.rangeOf(consumersName))
    : undefined;
  const meta = present(await copier.copy(await source.rangeOf(metaName)), "the cluster has no catalogue");
  // Take the list of streams from the copied catalogue. ListStreams could be answered by a lagging node, and the backup
  // would then silently omit streams.
  const { seen, damage } = await readCatalogue(store, meta);
  for (const { key, fault } of damage) await noteDamage(store, key, fault);
  if (damage.length > 0) return undefined;
  const all = [...seen.catalogue.values()].filter(({ isDeleting, fork }) => !isDeleting && !fork?.isDraft);
  const names = all.map(({ creation }) => creation.name);
  checkMatches(selection, names, "the cluster");
  const streams = all.filter(({ creation: { name } }) => name !== consumersName && isChosen(selection, name));
  const ranges = await rangesOf(source, streams);
  const clusterId = hex(present(seen.clusterId, "the catalogue has no cluster id"));
  // The cluster may have begun to use its archive after the catalogue was copied.
  const ids = { clusterId, archiveId: seen.archiveId ? hex(seen.archiveId) : clusterId };
  if (!(await hold.set(ranges, ids))) return undefined;
  const copies = await forEachLog(
    ranges,
    (range) => (range?.archived ? Number.POSITIVE_INFINITY : (range?.bytes ?? 0)),
    (range) => copier.copy(range),
  );
  // A copy that a trim has overtaken has a later range.
  if (!(await hold.set(copies, ids))) return undefined;
  const logs = [meta, consumers, ...copies].filter((log) => log !== undefined);
  const archiveId = seen.archiveId || logs.some(({ archived }) => archived) ? ids.archiveId : undefined;
  const manifest = { name, clusterId, archiveId, logs, selection, policy: seen.facts.policy ?? null };
  return { manifest, streamIds: new Set(seen.catalogue.keys()) };
}

/** @throws {NoLeaderError} Names all streams without a leader, so that one `--exclude` is enough. */
async function rangesOf(source: LogSource, streams: readonly StoredStream[]): Promise<(LogRange | undefined)[]> {
  const leaderless: string[] = [];
  const ranges = await concurrently(streams, rangesAtOnce, async ({ id, creation: { name } }) => {
    try {
      return await source.rangeOf(name, id, leaderless.length === 0);
    } catch (error) {
      if (!(error instanceof NoLeaderError)) throw error;
      leaderless.push(name);
      return undefined;
    }
  });
  if (leaderless.length > 0) throw new NoLeaderError(leaderless.sort());
  return ranges;
}

function contentOf(manifest: Manifest): string {
  return manifest.selection === undefined ? countOf(manifest) : `${countOf(manifest)} (${flagsOf(manifest.selection)})`;
}
