/**
 * `tailrace backup`: creates a backup, and removes old ones.
 * @module
 */

import { existsSync } from "node:fs";
import { stat } from "node:fs/promises";
import * as path from "node:path";
import { holdsFolder } from "../../archive/holds.ts";
import { backupNames, countOf, type Manifest, type Selection } from "../../archive/manifest.ts";
import { archiveFolder } from "../../archive/objects.ts";
import { coldHint } from "../../archive/unreadable-error.ts";
import { createBackup, type NewHold } from "../../backup/create-backup.ts";
import { Hold } from "../../backup/hold.ts";
import { LogSource } from "../../backup/log-source.ts";
import { prune } from "../../backup/prune.ts";
import { flagsOf, selectionOf } from "../../backup/selection.ts";
import { settlesWithin } from "../../base/sleep.ts";
import { counted, formatBytes } from "../../base/units.ts";
import type { NodeClient } from "../../client/common/client.ts";
import { systemClock } from "../../host/clock.ts";
import { withCluster } from "../common/cluster-connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { standardOutput } from "../common/output.ts";
import { stopSignal } from "../common/stop-signal.ts";
import { jsonOf } from "./manifest-json.ts";
import { recordStart, recordSuccess } from "./metrics-file.ts";
import { openStore } from "./open-store.ts";
import { withProgress } from "./progress.ts";

interface BackupOptions extends ClientOptions, Partial<Selection> {
  /** Number of the cluster's backups to keep; by default all. */
  readonly keep?: number;
  readonly metricsFile?: string;
}

/** How long a stopped backup tries to release its hold. Docker kills a process 10 s after SIGTERM. */
const releaseMaxMs = 5_000;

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
  const shown = { isQuiet: json === true };
  const copy = (client: NodeClient) =>
    withProgress(async (tally) => {
      const source = new LogSource(client, notice);
      const context = { source, store, tally, notify: notice, replaced: new Set<string>() };
      const copied = await createBackup(context, selection, newHold);
      return { ...copied, copiedBytes: tally.bytes, replaced: [...context.replaced] };
    }, shown);
  const { manifest, streamIds, gaps, copiedBytes, replaced } = await withCluster(server, copy, { discovers: true });
  if (metricsFile !== undefined) await recordSuccess(metricsFile, labels, new Date());
  const print = (line: string) => standardOutput().write(`${line}\n`);
  if (!json) {
    await print(
      `created backup ${manifest.name} in ${place}: ${contentOf(manifest)}, ${formatBytes(copiedBytes)} copied`,
    );
    if (replaced.length > 0) await print(`replaced ${counted(replaced.length, "damaged file")}`);
  }
  for (const { name, startOffset, endOffset } of gaps) {
    const why = "they are neither on the disks nor in the stream's list of archived objects";
    notice(
      `The backup lacks offsets ${startOffset} to ${endOffset - 1} of stream "${name}": ${why}. An earlier backup may have them. Run "tailrace archive check".`,
    );
  }
  const { removed = [], cold = [] } =
    keep === undefined
      ? {}
      : await withProgress(({ step }) => prune(store, { newest: manifest, streamIds, earlier, keep, step }), shown);
  if (cold.length > 0) {
    const what = `${place} has ${counted(cold.length, "manifest")} in a cold storage class, beginning with backups/${cold[0]}.json`;
    notice(
      `${what}. --keep frees no space, because such a backup may need any file. ${coldHint}. Or delete those manifests.`,
    );
  }
  if (json)
    await print(
      JSON.stringify({ ...jsonOf(manifest), copiedBytes, replaced, removed, ...(gaps.length > 0 && { gaps }) }),
    );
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

function contentOf(manifest: Manifest): string {
  return manifest.selection === undefined ? countOf(manifest) : `${countOf(manifest)} (${flagsOf(manifest.selection)})`;
}
