/**
 * `tailrace restore`: restores a backup, and says what to do next.
 * @module
 */

import { countOf, type Manifest, streamsOf } from "../../archive/manifest.ts";
import { chooseBackup } from "../../backup/choice.ts";
import { damageJson, damageLines, salvageHint } from "../../backup/damage-report.ts";
import { expiryWarnings } from "../../backup/expiry.ts";
import { restoreFolder } from "../../backup/restore-folder.ts";
import { findArchive, strandedWarnings } from "../../backup/stranded.ts";
import { shellWord } from "../../base/shell-word.ts";
import { counted } from "../../base/units.ts";
import { systemHost } from "../../host/host.ts";
import { resumeHint } from "../../model/branch.ts";
import { defaultLimits } from "../../model/limits.ts";
import { consumersName } from "../../model/stream-name.ts";
import type { StoredPolicy } from "../../wire/catalogue.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { readPlan } from "../common/plan-file.ts";
import { withDiskHints } from "../offline/verify.ts";
import { type CheckOptions, subjectOf } from "./check.ts";
import { jsonOf } from "./manifest-json.ts";
import { openStore } from "./open-store.ts";
import { withProgress } from "./progress.ts";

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

const pushHint =
  'Any subscriptions are paused until "tailrace push resume". They may then send a close again, with another reason and fewer records: receivers must not overwrite what they have saved';
const pauseHint = `Retention and expiry are paused for all restored streams, so disks may fill up. ${resumeHint}`;
const erasureHint = "Repeat the erasures and trims that came after the backup, before clients connect";
const purgeHint =
  "Purge any CDN or caching proxy in front of the cluster: it may serve the lost records at reused offsets for a year";

export async function restore(place: string, dataFolder: string, options: RestoreOptions): Promise<void> {
  const store = openStore(place);
  const plan = options.plan === undefined ? undefined : readPlan(options.plan, "restore");
  const [backup = "", ...flags] = plan?.subject.split(" ") ?? [];
  if (plan && plan.subject !== subjectOf(backup, options)) {
    const saved =
      flags.length === 0 ? "without --streams, --exclude or --part" : `with ${flags.map(shellWord).join(" ")}`;
    throw new CommandError(`The plan was saved ${saved}. Give the same flags, or save a new plan.`, exitCodes.usage);
  }
  const chosen = await chooseBackup(store, plan ? { ...options, backup } : options, notice);
  const archive = await findArchive(store, chosen, options.archive, openStore);
  const manifest = { ...chosen, archiveId: chosen.archiveId ?? archive?.archiveId };
  const { nodeId, part, acceptLoss = false, retention, lifetimes } = options;
  const source = { store, manifest, part, acceptLoss, planned: plan?.losses, retention, lifetimes, notify: notice };
  const {
    manifest: restored,
    facts: { policy, archiveId },
    damaged,
    expiring,
    streams: entries,
  } = await withDiskHints(() => restoreFolder(systemHost, dataFolder, source, { nodeId, withProgress }));
  for (const warning of expiryWarnings(expiring)) notice(warning);
  for (const warning of archive ? await strandedWarnings(archive.store, restored) : []) notice(warning);
  if (damaged.length > 0) notice(`${salvageHint}.`);
  const streams = streamsOf(restored).length;
  if (streams > defaultLimits.streamsMax)
    notice(`The backup has ${countOf(restored)}. Start every node with --streams-max ${streams} or more.`);
  const start = policy
    ? "The backup has an access policy. Start a node on the folder, and let it authenticate callers as before: with --tls-cert, --tls-key and --client-ca for certificates, or with --jwt-keys for JWTs. Add --peer-cert, --peer-key and --peer-ca if it has a peer port"
    : "The backup has no access policy, so later rules and blocks are gone, as are later changes of quotas. Start a node on the folder";
  const loss = damaged.length === 0 ? "" : `, ${counted(damaged.length, "log")} damaged`;
  const lines = [
    ...damageLines(damaged, options.part),
    `restored backup ${manifest.name} of cluster ${manifest.clusterId} to ${dataFolder}: ${countOf(restored)}${loss}`,
    `${start}. For a cluster, let nodes with empty folders join that node`,
  ];
  const retentionPaused = entries.length > 0;
  const facts = {
    ...jsonOf(restored),
    folder: dataFolder,
    damaged: damageJson(damaged, options.part),
    expiring,
    retentionPaused,
  };
  const hints = [
    ...(archiveId === undefined ? [] : archiveHints(place, restored, options)),
    ...(policy ? [policyHint(policy)] : []),
    ...(restored.logs.some(({ name }) => name === consumersName) ? [pushHint] : []),
    ...(retentionPaused ? [pauseHint] : []),
    erasureHint,
    purgeHint,
  ];
  await printResult(
    options,
    facts,
    [...lines, ...hints, 'Next: start the node, and run "tailrace cluster status"'].join("\n"),
  );
  for (const hint of options.json ? hints : []) notice(`${hint}.`);
}

function policyHint({ version }: StoredPolicy): string {
  return `The access policy is back at version ${version}: blocks that were added after the backup are lifted, and rules that were removed apply again. Later changes of quotas are lost too. Before you let clients connect or resume subscriptions, check "tailrace acl show" and "tailrace quotas ls", and repeat each "tailrace acl block"`;
}

function archiveHints(place: string, { logs }: Manifest, { archive }: RestoreOptions): string[] {
  const hasObjects = logs.some(({ archived }) => archived);
  const elsewhere = `An archive at another location than ${place} may lack records that were trimmed or deleted after the backup. If you use one, run "tailrace archive check" before you adopt it, and copy the missing objects as it says`;
  const guess = hasObjects
    ? `Archived records are not in the folder. Start every node with --archive ${shellWord(place)}, where the backup keeps them`
    : "The old cluster has an archive. Start every node with --archive and its location";
  return [
    archive === undefined ? guess : `Start every node with --archive ${shellWord(archive)}`,
    ...(hasObjects ? [elsewhere] : []),
    'The new cluster only reads the archive, and its disks fill up, until you run "tailrace archive adopt". Adopt the archive of the old cluster only if that cluster is gone for good',
    'The old archive may have records that are newer than the backup: "tailrace archive check" names them',
  ];
}
