/**
 * `tailrace backup`: copies the logs of a running cluster. There is no moment that all logs share, so the order matters: first the cursors,
 * then the catalogue, then the ends of all streams. So no cursor is past the end of its stream, or of a stream that the catalogue lacks.
 * @module
 */
import { present } from "../../base/assert.ts";
import { columns } from "../cluster/printer.ts";
import { withClient } from "../connection.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { notice } from "../notice.ts";
import { standardOutput } from "../output.ts";
import { openBar } from "../progress.ts";
import { formatBytes } from "../units.ts";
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
import { hex, keyOf, pieceOf, piecesFolder } from "./pieces.ts";
import { isDraft, openStore, type Store } from "./store.ts";

export interface BackupOptions {
  readonly server: string;
  /** Number of the cluster's backups to keep. Absent: all. */
  readonly keep?: number;
  readonly json?: boolean;
}

const consumersName = "_consumers";
const cutsAtOnce = 32;
const copiesAtOnce = 4;

/** Runs the command; resolves with the exit code. */
export async function backUp(place: string, { server, keep, json }: BackupOptions): Promise<number> {
  const store = openStore(place);
  const name = nameAt(new Date());
  // A piece of another size is copied again: a copy of the store may have been cut short.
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
  return exitCodes.ok;
}

/** `tailrace backup --list`; resolves with the exit code. */
export async function listBackups(place: string, { json }: BackupOptions): Promise<number> {
  const store = openStore(place);
  const rows = [["BACKUP", "CLUSTER", "STREAMS"]];
  const names = await backupNames(store);
  if (names.length === 0) throw noBackup(store);
  let exitCode: number = exitCodes.ok;
  for (const name of names) {
    const manifest = await readManifest(store, name).catch((error: unknown) => {
      if (!(error instanceof CommandError)) throw error;
      notice(error.message);
      exitCode = exitCodes.failed;
    });
    if (manifest === undefined) continue;
    if (json) await standardOutput().write(`${JSON.stringify(jsonOf(manifest))}\n`);
    else rows.push([name, manifest.clusterId, String(streamsOf(manifest).length)]);
  }
  if (!json) await standardOutput().write(`${columns(rows)}\n`);
  return exitCode;
}

async function copyLogs(copier: LogCopier, store: Store): Promise<Omit<Manifest, "name">> {
  const consumers = await copier.copy(await copier.cut(consumersName));
  const meta = present(await copier.copy(await copier.cut("_meta")), "every cluster has a catalogue");
  // ListStreams could be answered by a node that lags, and streams would be missing unnoticed.
  const { seen } = await readCatalogue(store, meta);
  const streams = [...seen.catalogue.values()].filter(
    ({ isDeleting, creation }) => !isDeleting && creation.name !== consumersName,
  );
  const cuts = await concurrently(streams, cutsAtOnce, ({ id, creation }) => copier.cut(creation.name, id));
  const copies = await concurrently(cuts, copiesAtOnce, (cut) => copier.copy(cut));
  const logs = [meta, consumers, ...copies].filter((log) => log !== undefined);
  return { clusterId: hex(present(seen.clusterId, "a catalogue names its cluster")), logs };
}

/** Removes the oldest backups of the same cluster, and then the pieces that no backup has. Returns the names of those backups. */
async function prune(store: Store, newest: Manifest, keep: number): Promise<string[]> {
  const needed = new Set<string>();
  const removed: string[] = [];
  let kept = 0;
  // The clock may have been wrong for an earlier one.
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
