/**
 * Regular backups to the archive's bucket, of which the last two are kept. The operator restores one after a disaster.
 * Some are damaged in the bucket. Others go to a second bucket, with a copy of the archive.
 */
import { backupNames, type Selection } from "../../../archive/manifest.ts";
import { keyOf } from "../../../archive/pieces.ts";
import { isBackupFailure } from "../../../backup/backup-error.ts";
import { createBackup } from "../../../backup/create-backup.ts";
import { Hold } from "../../../backup/hold.ts";
import { LogSource } from "../../../backup/log-source.ts";
import { prune } from "../../../backup/prune.ts";
import { selectionOf } from "../../../backup/selection.ts";
import { SimStore } from "../../storage/store.ts";
import type { Workload } from "../app.ts";
import { checkBackup, noTally } from "../backup-check.ts";

export default {
  start(app) {
    const { client, cluster, ledger, random, world } = app;
    const offSite = new SimStore(world, world.randomFor("off-site"));
    const notify = (message: string) => world.trace?.(`    backup: ${message}`);
    const backUp = async (bucket: SimStore, selection?: Selection) => {
      const store = bucket.clientOf(world.app);
      const [beginMs, earlier] = [world.wallMs, await backupNames(store)];
      const source = new LogSource(client.services, notify);
      const context = { source, store, notify, tally: noTally, replaced: new Set<string>() };
      const newHold = (_: unknown, name: string) => new Hold(store, name, new AbortController().signal);
      const { manifest, streamIds } = await createBackup(context, selection, newHold);
      if (bucket === cluster.archive) ledger.backups.set(manifest.name, beginMs);
      world.count("a backup was made");
      await prune(store, { newest: manifest, streamIds, earlier, keep: 2 });
      return { manifest, check: () => checkBackup(store, manifest, "first", notify) };
    };
    const backUpAndDamage = async (bucket: SimStore, selection?: Selection) => {
      const { manifest, check } = await backUp(bucket, selection);
      // A check has noted all earlier damage there, so the backup has replaced it.
      const [unnoted] = bucket === offSite ? await check() : [];
      if (unnoted) throw new Error(`a new backup is damaged\n  in "${unnoted.name}"`);
      const [log] = random.shuffled(manifest.logs);
      const [piece] = random.shuffled(log?.pieces ?? []);
      const bytes = piece && bucket.objects.get(keyOf(piece))?.bytes;
      if (bytes === undefined || random.chance(0.7)) return;
      const at = random.between(0, bytes.length - 1);
      bytes[at] = (bytes[at] ?? 0) ^ 1;
      world.tell(`a bit flips in the backup of "${log?.name}"`);
      if (!(await check()).some(({ name }) => name === log?.name)) throw new Error("a check misses a backup's damage");
    };
    const every = (pauseMaxMs: number, work: () => Promise<void>) =>
      app.repeat(pauseMaxMs, () =>
        work().catch((error: unknown) => (isBackupFailure(error) ? notify(error.message) : Promise.reject(error))),
      );
    app.feed("backed-up");
    every(12_000, () => backUpAndDamage(cluster.archive));
    every(30_000, () => backUpAndDamage(offSite, selectionOf(random.chance(0.5) ? {} : { exclude: ["backed-up"] })));
    return undefined;
  },
} satisfies Workload;
