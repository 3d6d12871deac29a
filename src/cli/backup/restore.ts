/**
 * `tailrace restore`: turns a backup into the data folder of a new cluster's first node. Streams keep their ids, and
 * their logs are restored byte for byte.
 * - Everything is written to a draft folder inside the data folder. When the draft is complete, its contents are moved
 *   up into the data folder. The file `id` is moved last, so that no node can start on a partial restore.
 * - A second run verifies the segments that are already in the draft, and fetches only the rest.
 * @module
 */

import * as path from "node:path";
import { countOf, type Manifest, streamsOf } from "../../archive/manifest.ts";
import { chooseBackup } from "../../backup/choice.ts";
import { damageJson, damageLines, salvageHint } from "../../backup/damage-report.ts";
import { expiryWarnings, idleWarnings } from "../../backup/expiry.ts";
import { type RestoredLogs, restoreLogs, type Source } from "../../backup/restore-logs.ts";
import { findArchive, strandedWarnings } from "../../backup/stranded.ts";
import { withProgress } from "../../backup/tally.ts";
import { shellWord } from "../../base/shell-word.ts";
import { counted } from "../../base/units.ts";
import { systemClock } from "../../host/clock.ts";
import type { Disk } from "../../host/disk.ts";
import { systemHash } from "../../host/hash.ts";
import { nodeDisk } from "../../host/node-disk.ts";
import { systemRandom } from "../../host/random.ts";
import { openToRepair } from "../../log/data-folder.ts";
import { isVolumeEntry } from "../../log/disk/volume-entries.ts";
import { makeId } from "../../log/format/folder-id.ts";
import { restoreDraftName as draftName } from "../../log/format/format.ts";
import { exchange, writeDraft } from "../../log/recovery/new-journal.ts";
import { newClusterId } from "../../model/cluster-id.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { defaultLimits } from "../../model/limits.ts";
import { takeOver } from "../../offline/check/voters.ts";
import { writeCatalogue } from "../../offline/flush-logs.ts";
import { catalogueCheckpoint } from "../../offline/new-catalogue.ts";
import { skippedIndexes } from "../../offline/repair-plan.ts";
import type { StoredPolicy } from "../../wire/catalogue.ts";
import { CommandError } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { withDiskHints } from "../offline/verify.ts";
import type { CheckOptions } from "./check.ts";
import { jsonOf } from "./manifest-json.ts";
import { openStore } from "./open-store.ts";

interface RestoreOptions extends CheckOptions {
  /** Defaults to a random id. */
  readonly nodeId?: string;
  /** The location of the old cluster's archive. */
  readonly archive?: string;
  readonly acceptLoss?: boolean;
  /** If false, retention by age and expiry at a fixed time are turned off. */
  readonly retention: boolean;
  /** If false, idle lifetimes and expiry at a fixed time are removed. */
  readonly lifetimes: boolean;
}

/** This file marks a draft as complete. Some of the draft's contents may already have been moved to the data folder. */
const readyName = "ready";
const purgeHint =
  "Purge any CDN or caching proxy in front of the cluster: it may serve the lost records at reused offsets for a year";

export async function restore(place: string, dataFolder: string, options: RestoreOptions): Promise<void> {
  const store = openStore(place);
  const chosen = await chooseBackup(store, options);
  const archive = await findArchive(store, chosen, options.archive);
  const manifest = { ...chosen, archiveId: chosen.archiveId ?? archive?.archiveId };
  const [disk, folder] = [nodeDisk(), path.resolve(dataFolder)];
  const {
    manifest: restored,
    facts: { policy, archiveId },
    damaged,
    expiring,
    streams: entries,
  } = await withDiskHints(async () => {
    await checkEmpty(disk, folder);
    await disk.makeFolder(folder, { isPrivate: true });
    const lock = await disk.lock(folder);
    if (lock === undefined)
      throw new CommandError(`${folder} is in use by a node or another restore. Stop that process first.`);
    try {
      await checkEmpty(disk, folder);
      const { nodeId, part, acceptLoss = false, retention, lifetimes } = options;
      return await restoreInto(disk, folder, { store, manifest, part, acceptLoss, retention, lifetimes }, nodeId);
    } catch (error) {
      if (!(error instanceof NoSpaceError)) throw error;
      throw new CommandError(
        `${error.message}. Make the volume large enough for all streams, then run the command again.`,
      );
    } finally {
      await lock.release();
    }
  });
  for (const warning of [...expiryWarnings(expiring), ...idleWarnings(entries)]) notice(warning);
  for (const warning of archive ? await strandedWarnings(archive.store, restored) : []) notice(warning);
  if (damaged.length > 0) notice(`${salvageHint}.`);
  const streams = streamsOf(restored).length;
  if (streams > defaultLimits.streamsMax)
    notice(`The backup has ${countOf(restored)}. Start every node with --streams-max ${streams} or more.`);
  const start = policy
    ? "The backup has an access policy: start a node on the folder with --tls-cert, --tls-key and --client-ca, and with --peer-cert, --peer-key and --peer-ca if it has a peer port"
    : "The backup has no access policy, so later rules and blocks are gone. Start a node on the folder";
  const loss = damaged.length === 0 ? "" : `, ${counted(damaged.length, "log")} damaged`;
  const lines = [
    ...damageLines(damaged, options.part),
    `restored backup ${manifest.name} of cluster ${manifest.clusterId} to ${dataFolder}: ${countOf(restored)}${loss}`,
    `${start}. For a cluster, let nodes with empty folders join that node`,
  ];
  const facts = { ...jsonOf(restored), folder: dataFolder, damaged: damageJson(damaged, options.part), expiring };
  const hints = [
    ...(archiveId === undefined ? [] : archiveHints(place, restored, options)),
    ...(policy ? [policyHint(policy)] : []),
    purgeHint,
  ];
  await printResult(options, facts, [...lines, ...hints].join("\n"));
  for (const hint of options.json ? hints : []) notice(`${hint}.`);
}

function policyHint({ version }: StoredPolicy): string {
  return `The access policy is back at version ${version}: blocks that were added after the backup are lifted, and rules that were removed apply again. Before you let clients connect or resume subscriptions, check "tailrace acl show", and repeat each "tailrace acl block"`;
}

function archiveHints(place: string, { logs }: Manifest, { archive }: RestoreOptions): string[] {
  const guess = logs.some(({ archived }) => archived)
    ? `Archived records are not in the folder. Start every node with --archive ${shellWord(place)}, or with the location of the old cluster's archive if that is another`
    : "The old cluster has an archive. Start every node with --archive and its location";
  return [
    archive === undefined ? guess : `Start every node with --archive ${shellWord(archive)}`,
    'The new cluster only reads the archive, and its disks fill up, until you run "tailrace archive adopt". Adopt the archive of the old cluster only if that cluster is gone for good',
    'That archive may have records that are newer than the backup: "tailrace archive check" names them',
  ];
}

async function checkEmpty(disk: Disk, folder: string): Promise<void> {
  const names = (await disk.list(folder)) ?? [];
  const others = names.filter((name) => name !== "lock" && name !== draftName && !isVolumeEntry(name));
  const isMoving = !names.includes("id") && (await disk.list(`${folder}/${draftName}`))?.includes(readyName);
  if (others.length === 0 || isMoving) return;
  const why = names.includes("id") ? "it is the data folder of a node" : `it contains "${others[0]}"`;
  throw new CommandError(`Cannot restore to ${folder}: ${why}. Give an empty folder.`);
}

async function restoreInto(
  disk: Disk,
  folder: string,
  source: Source,
  nodeId: string | undefined,
): Promise<RestoredLogs> {
  const draft = `${folder}/${draftName}`;
  const entriesOf = async (at: string) =>
    ((await disk.list(at)) ?? []).filter((name) => name !== "lock" && !isVolumeEntry(name));
  // An earlier run may have used another backup or node id. So discard everything that it wrote except its segments,
  // which are verified before they are reused.
  if ((await disk.list(`${folder}/groups`)) !== undefined) await disk.rename(`${folder}/groups`, `${draft}/groups`);
  for (const name of await entriesOf(folder)) if (name !== draftName) await disk.remove(`${folder}/${name}`);
  await disk.syncFolder(folder);
  for (const name of await entriesOf(draft)) if (name !== "groups") await disk.remove(`${draft}/${name}`);
  // Make the logs private: the data folder itself may be the root of a volume, and readable by everyone.
  await disk.makeFolder(`${draft}/groups`, { isPrivate: true });

  const written = await writeFolder(disk, draft, source, nodeId);
  const entries = await entriesOf(draft);
  await touch(disk, `${draft}/${readyName}`);
  await disk.syncFolder(draft);
  for (const names of [entries.filter((name) => name !== "id"), ["id"]]) {
    for (const name of names) await disk.rename(`${draft}/${name}`, `${folder}/${name}`);
    await disk.syncFolder(folder);
  }
  await disk.remove(draft);
  await disk.syncFolder(path.dirname(folder));
  return written;
}

/** Writes a complete data folder. */
async function writeFolder(
  disk: Disk,
  folder: string,
  source: Source,
  nodeId: string | undefined,
): Promise<RestoredLogs> {
  const restored = await withProgress((tally) => restoreLogs(disk, folder, source, tally));
  const { placed, streams, emptied, settings, facts, catalogueEnd } = restored;
  const id = makeId(systemRandom, nodeId);
  const catalogue = {
    old: undefined,
    // A stream's id is the index of the catalogue batch that created it. Readers may still know the ids of streams that
    // were created after the backup, so skip ahead to keep new streams from reusing those ids.
    index: catalogueEnd.index + skippedIndexes,
    offset: catalogueEnd.offset,
    term: catalogueEnd.term,
    sinceMicros: catalogueEnd.appendTimeMicros,
    streams,
    emptied,
    clusterId: undefined,
    settings,
    facts,
  };
  const nowMicros = systemClock.nowMicros();
  const clusterId = Buffer.from(newClusterId(nowMicros, systemRandom.bytes(16)), "hex");
  const checkpoint = catalogueCheckpoint(
    catalogue,
    { diskId: id.diskId, generation: 0 },
    { hash: systemHash, nowMicros, clusterId },
  );
  const first = await writeCatalogue(disk, folder, { hash: systemHash, checkpoint, logNumber: 1 });
  await writeDraft(disk, folder, systemHash, { id, logs: [first, ...placed] });
  await exchange(disk, folder, async () => {});
  // The empty file `policy` makes the node reject unknown callers even before it has read the access policy.
  if (facts.policy !== undefined) await touch(disk, `${folder}/policy`);

  const opened = await openToRepair({ path: folder, disk, clock: systemClock, hash: systemHash, random: systemRandom });
  try {
    await takeOver(opened, [], true);
  } finally {
    await opened.close();
  }
  return restored;
}

async function touch(disk: Disk, file: string): Promise<void> {
  await (await disk.open(file, { create: true }))?.close();
}
