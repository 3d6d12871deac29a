/**
 * `tailrace restore`: turns a backup into the data folder of a new cluster's first node. Streams keep their ids, and
 * their logs are restored byte for byte.
 * - Everything is written to a draft folder inside the data folder. When the draft is complete, its contents are moved
 *   up into the data folder. The file `id` is moved last, so that no node can start on a partial restore.
 * - A second run verifies the segments that are already in the draft, and fetches only the rest.
 * @module
 */
import * as path from "node:path";
import { present } from "../../base/assert.ts";
import { newClusterId } from "../../base/cluster-id.ts";
import { NoSpaceError } from "../../base/disk-errors.ts";
import { systemClock } from "../../host/clock.ts";
import type { Disk } from "../../host/disk.ts";
import { systemHash } from "../../host/hash.ts";
import { nodeDisk } from "../../host/node-disk.ts";
import { systemRandom } from "../../host/random.ts";
import { openToRepair } from "../../log/data-folder.ts";
import { makeId } from "../../log/folder-id.ts";
import { restoreDraftName as draftName } from "../../log/format.ts";
import type { LogPosition } from "../../log/types.ts";
import { isVolumeEntry } from "../../log/volume-entries.ts";
import { CommandError } from "../exit.ts";
import { writeCatalogue } from "../offline/flush-logs.ts";
import { catalogueCheckpoint } from "../offline/new-catalogue.ts";
import { exchange, type SnapshotLog, writeDraft } from "../offline/new-journal.ts";
import { skippedIndexes } from "../offline/repair-plan.ts";
import { metaGroup } from "../offline/streams-seen.ts";
import { withDiskHints } from "../offline/verify.ts";
import { takeOver } from "../offline/voters.ts";
import { printResult } from "../output.ts";
import { openBar } from "../progress.ts";
import { formatBytes } from "../units.ts";
import { jsonOf } from "./backup.ts";
import { readCatalogue } from "./catalogue.ts";
import { concurrently } from "./concurrently.ts";
import { writeLog } from "./log-writer.ts";
import { backupNames, countOf, type Manifest, noBackup, readManifest } from "./manifest.ts";
import { readPiece, type Verified } from "./pieces.ts";
import { openStore, type Store } from "./store.ts";

interface RestoreOptions {
  /** Name of the backup. Defaults to the newest. */
  readonly backup?: string;
  /** Defaults to a random id. */
  readonly nodeId?: string;
  readonly json?: boolean;
}

/** This file marks a draft as complete. Some of the draft's contents may already have been moved to the data folder. */
const readyName = "ready";
const logsAtOnce = 4;

export async function restore(place: string, dataFolder: string, options: RestoreOptions): Promise<void> {
  const store = openStore(place);
  const manifest = await chosen(store, options);
  const [disk, folder] = [nodeDisk(), path.resolve(dataFolder)];
  const { hasPolicy } = await withDiskHints(async () => {
    await checkEmpty(disk, folder);
    await disk.makeFolder(folder, { isPrivate: true });
    const lock = await disk.lock(folder);
    if (lock === undefined)
      throw new CommandError(`${folder} is in use by a node or another restore. Stop that process first.`);
    try {
      await checkEmpty(disk, folder);
      return await restoreInto(disk, folder, { store, manifest, nodeId: options.nodeId });
    } catch (error) {
      if (!(error instanceof NoSpaceError)) throw error;
      throw new CommandError(
        `${error.message}. Make the volume large enough for all streams, then run the command again.`,
      );
    } finally {
      await lock.release();
    }
  });
  const start = hasPolicy
    ? "The backup has an access policy: start a node on the folder with --tls-cert, --tls-key and --client-ca, and with --peer-cert, --peer-key and --peer-ca if it has a peer port"
    : "Start a node on the folder";
  const next = `${start}. For a cluster, let nodes with empty folders join that node`;
  await printResult(
    options,
    { ...jsonOf(manifest), folder: dataFolder },
    `restored backup ${manifest.name} of cluster ${manifest.clusterId} to ${dataFolder}: ${countOf(manifest)}\n${next}`,
  );
}

/** `tailrace restore --check`: reads and verifies all data of a backup. */
export async function checkBackup(place: string, options: RestoreOptions): Promise<void> {
  const store = openStore(place);
  const manifest = await chosen(store, options);
  const bytes = await withProgress((count) =>
    concurrently(manifest.logs, logsAtOnce, async ({ pieces }) => {
      let end: LogPosition | undefined;
      for (const piece of pieces) {
        const run = await readPiece(store, piece, end);
        count(run);
        end = run.end;
      }
    }),
  );
  await printResult(
    options,
    { ...jsonOf(manifest), checkedBytes: bytes },
    `backup ${manifest.name} is intact: ${countOf(manifest)}, ${formatBytes(bytes)}`,
  );
}

async function chosen(store: Store, { backup }: RestoreOptions): Promise<Manifest> {
  const names = await backupNames(store);
  const name = backup ?? names.at(-1);
  if (name === undefined || !names.includes(name)) throw noBackup(store, name);
  return await readManifest(store, name);
}

async function checkEmpty(disk: Disk, folder: string): Promise<void> {
  const names = (await disk.list(folder)) ?? [];
  const others = names.filter((name) => name !== "lock" && name !== draftName && !isVolumeEntry(name));
  const isMoving = !names.includes("id") && (await disk.list(`${folder}/${draftName}`))?.includes(readyName);
  if (others.length === 0 || isMoving) return;
  const why = names.includes("id") ? "it is the data folder of a node" : `it contains "${others[0]}"`;
  throw new CommandError(`Cannot restore to ${folder}: ${why}. Give an empty folder.`);
}

interface Source {
  readonly store: Store;
  readonly manifest: Manifest;
  readonly nodeId: string | undefined;
}

async function restoreInto(disk: Disk, folder: string, source: Source): Promise<{ hasPolicy: boolean }> {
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

  const written = await writeFolder(disk, draft, source);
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
  { store, manifest, nodeId }: Source,
): Promise<{ hasPolicy: boolean }> {
  const meta = present(
    manifest.logs.find(({ id }) => id === metaGroup),
    "the backup has no catalogue",
  );
  const { seen, end } = await readCatalogue(store, meta);
  const logs = manifest.logs.filter(({ id }) => seen.catalogue.has(id));
  const written = logs.filter(({ pieces }) => pieces.length > 0);
  const kept = new Set(written.map(({ id }) => String(id)));
  for (const name of (await disk.list(`${folder}/groups`)) ?? []) {
    if (!kept.has(name)) await disk.remove(`${folder}/groups/${name}`);
  }
  let placed: SnapshotLog[] = [];
  await withProgress(async (count) => {
    placed = await concurrently(written, logsAtOnce, (log) => writeLog(disk, folder, { store, log, count }));
  });

  const id = makeId(systemRandom, nodeId);
  const { index, offset, term, appendTimeMicros } = present(end, "the catalogue has no batch");
  const catalogue = {
    old: undefined,
    // A stream's id is the index of the catalogue batch that created it. Readers may still know the ids of streams that
    // were created after the backup, so skip ahead to keep new streams from reusing those ids.
    index: index + skippedIndexes,
    offset,
    term,
    sinceMicros: appendTimeMicros,
    streams: logs
      .flatMap((log) => seen.stream(log.id) ?? [])
      .map((stream) => ({ ...stream, nodes: [] }))
      .sort((a, b) => a.id - b.id),
    emptied: logs.filter(({ pieces }) => pieces.length === 0).map((log) => log.id),
    clusterId: undefined,
    settings: seen.settings,
    policy: seen.policy,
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
  if (seen.policy !== undefined) await touch(disk, `${folder}/policy`);

  const opened = await openToRepair({ path: folder, disk, clock: systemClock, hash: systemHash, random: systemRandom });
  try {
    await takeOver(opened, [], true);
  } finally {
    await opened.close();
  }
  return { hasPolicy: seen.policy !== undefined };
}

async function touch(disk: Disk, file: string): Promise<void> {
  await (await disk.open(file, { create: true }))?.close();
}

/** Runs `work` with a progress bar. Returns the total bytes that `work` reported through `count`. */
async function withProgress(work: (count: (run: Verified) => void) => Promise<unknown>): Promise<number> {
  const progress = await openBar(Number.NaN, false);
  let [bytes, records] = [0, 0];
  try {
    await work((run) => {
      bytes += run.bytes.length;
      records += run.end.offset - run.start.offset;
      progress.update(bytes, records);
    });
    return bytes;
  } finally {
    progress.stop();
  }
}
