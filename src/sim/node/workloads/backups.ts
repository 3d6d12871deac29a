/** Regular backups to the archive's bucket, of which the last two are kept. The operator restores one after a disaster. */
import { backupNames } from "../../../archive/manifest.ts";
import { isBackupFailure } from "../../../backup/backup-error.ts";
import { createBackup } from "../../../backup/create-backup.ts";
import { Hold } from "../../../backup/hold.ts";
import { LogSource } from "../../../backup/log-source.ts";
import { prune } from "../../../backup/prune.ts";
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const { client, cluster, ledger, world } = app;
    const store = cluster.archive.clientOf(world.app);
    const notify = (message: string) => world.trace?.(`    backup: ${message}`);
    const backUp = async () => {
      const [beginMs, earlier] = [world.nowMs, await backupNames(store)];
      const source = new LogSource(client.services, notify);
      const context = { source, store, notify, tally: { bytes: 0, add() {} }, replaced: new Set<string>() };
      const newHold = (_: unknown, name: string) => new Hold(store, name, new AbortController().signal);
      const { manifest, streamIds } = await createBackup(context, undefined, newHold);
      ledger.backups.set(manifest.name, beginMs);
      world.count("a backup was made");
      await prune(store, { newest: manifest, streamIds, earlier, keep: 2 });
    };
    app.feed("backed-up");
    app.repeat(12_000, () =>
      backUp().catch((error: unknown) => (isBackupFailure(error) ? notify(error.message) : Promise.reject(error))),
    );
    return undefined;
  },
} satisfies Workload;
