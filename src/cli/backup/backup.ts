/**
 * `tailrace backup`: copies the logs of a running cluster. The logs can't be captured at a single instant, so the order
 * matters: copy the cursors, then copy the catalogue, and only then fetch the end of each stream. That way no cursor is
 * past the end of its stream, or belongs to a stream that the catalogue lacks.
 * @module
 */
import { existsSync } from "node:fs";
import { present } from "../../base/assert.ts";
import { withClient } from "../connection.ts";
import type { ClientOptions } from "../declare.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { notice } from "../notice.ts";
import { printResults, standardOutput } from "../output.ts";
import { openBar } from "../progress.ts";
import { columns } from "../table.ts";
import { formatBytes, hex } from "../units.ts";
import { readCatalogue } from "./catalogue.ts";
import { concurrently } from "./concurrently.ts";
import { LogCopier } from "./log-copier.ts";
import {
  backupNames,
  countOf,
  type Manifest,
  nameAt,
  noBackup,
  readManifest,
  removeManifest,
  streamsOf,
  writeManifest,
} from "./manifest.ts";
import { keyOf, pieceOf, piecesFolder } from "./pieces.ts";
import { isDraft, openStore, type Store } from "./store.ts";

interface BackupOptions extends ClientOptions {
  /** Number of the cluster's backups to keep; by default all. */
  readonly keep?: number;
}

const consumersName = "_consumers";
const rangesAtOnce = 32;
const copiesAtOnce = 4;

export async function backUp(place: string, { server, keep, json }: BackupOptions): Promise<void> {
  const store = openStore(place);
  if (["id", "journal"].every((name) => existsSync(`${place}/${name}`))) {
    const hint = "Give the folder or bucket where the backups should be kept, preferably on another disk";
    throw new CommandError(
      `Cannot keep backups in ${place}: it is the data folder of a node. ${hint}.`,
      exitCodes.usage,
    );
  }
  const name = nameAt(new Date());
  // Find the pieces (see `pieces.ts`) that the store already has. Ignore a piece with the wrong size, so that it is
  // copied again: it may have been truncated while someone was copying the store.
  const stored = (await store.list(piecesFolder)).flatMap(({ key, bytes }) =>
    [pieceOf(key) ?? []].flat().filter((piece) => piece.bytes === bytes),
  );
  const { manifest, copiedBytes } = await withClient(server, async (client) => {
    const progress = await openBar(Number.NaN, json === true);
    const copier = new LogCopier(client, store, stored, () =>
      progress.update(copier.copiedBytes, copier.copiedRecords),
    );
    try {
      return { manifest: { name, ...(await copyLogs(copier, store)) }, copiedBytes: copier.copiedBytes };
    } finally {
      progress.stop();
    }
  });
  await writeManifest(store, manifest);
  const print = (line: string) => standardOutput().write(`${line}\n`);
  if (!json)
    await print(`created backup ${name} in ${place}: ${countOf(manifest)}, ${formatBytes(copiedBytes)} copied`);
  const removed = keep === undefined ? [] : await prune(store, manifest, keep);
  if (json) await print(JSON.stringify({ ...jsonOf(manifest), copiedBytes, removed }));
  else for (const old of removed) await print(`removed backup ${old}`);
}

/** `tailrace backup --list`. The exit code is `failed` if a manifest can't be read. */
export async function listBackups(place: string, options: BackupOptions): Promise<number> {
  const store = openStore(place);
  const names = await backupNames(store);
  if (names.length === 0) throw noBackup(store);
  const facts: object[] = [];
  const rows = [["BACKUP", "CLUSTER", "STREAMS"]];
  for (const name of names) {
    try {
      const manifest = await readManifest(store, name);
      facts.push(jsonOf(manifest));
      rows.push([name, manifest.clusterId, String(streamsOf(manifest).length)]);
    } catch (error) {
      if (!(error instanceof CommandError)) throw error;
      notice(error.message);
    }
  }
  await printResults(options, facts, columns(rows));
  return facts.length === names.length ? exitCodes.ok : exitCodes.failed;
}

async function copyLogs(copier: LogCopier, store: Store): Promise<Omit<Manifest, "name">> {
  const consumers = await copier.copy(await copier.rangeOf(consumersName));
  const meta = present(await copier.copy(await copier.rangeOf("_meta")), "the cluster has no catalogue");
  // Take the list of streams from the copied catalogue. ListStreams could be answered by a lagging node, and the backup
  // would then silently omit streams.
  const { seen } = await readCatalogue(store, meta);
  const streams = [...seen.catalogue.values()].filter(
    ({ isDeleting, creation }) => !isDeleting && creation.name !== consumersName,
  );
  const ranges = await concurrently(streams, rangesAtOnce, ({ id, creation }) => copier.rangeOf(creation.name, id));
  const copies = await concurrently(ranges, copiesAtOnce, (range) => copier.copy(range));
  const logs = [meta, consumers, ...copies].filter((log) => log !== undefined);
  return { clusterId: hex(present(seen.clusterId, "the catalogue has no cluster id")), logs };
}

/**
 * Removes the oldest backups of the same cluster, and then all unused pieces. Returns the names of the removed backups.
 */
async function prune(store: Store, newest: Manifest, keep: number): Promise<string[]> {
  const needed = new Set<string>();
  const removed: string[] = [];
  let kept = 0;
  // Always keep the new backup, even if a wrong clock gave an older backup a name that sorts later.
  const others = (await backupNames(store)).filter((name) => name !== newest.name).reverse();
  for (const name of [newest.name, ...others]) {
    const { clusterId, logs } = await readManifest(store, name);
    if (clusterId === newest.clusterId && ++kept > keep) removed.unshift(name);
    else for (const piece of logs.flatMap(({ pieces }) => pieces)) needed.add(keyOf(piece));
  }
  for (const name of removed) await removeManifest(store, name);
  const unneeded = (await store.list(piecesFolder))
    .map(({ key }) => key)
    .filter((key) => (pieceOf(key) !== undefined || isDraft(key)) && !needed.has(key));
  await concurrently(unneeded, copiesAtOnce, (key) => store.remove(key));
  return removed;
}

export function jsonOf(manifest: Manifest): object {
  const streams = streamsOf(manifest).map(({ name, id, nextOffset, pieces }) => {
    const last = pieces.at(-1);
    return { name, streamId: id, nextOffset, ...(last && { index: last.endIndex - 1, digest: last.endDigest }) };
  });
  return { name: manifest.name, clusterId: manifest.clusterId, streams };
}
