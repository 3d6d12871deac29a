/**
 * The warnings and next steps that `tailrace restore` prints.
 * @module
 */
import type { Manifest } from "../archive/manifest.ts";
import { shellWord } from "../base/shell-word.ts";
import { counted, formatBytes, formatCount } from "../base/units.ts";
import { resumeHint } from "../model/branch.ts";
import { defaultLimits } from "../model/limits.ts";
import { basicStreams } from "../model/memory-budgets.ts";
import { consumersName } from "../model/stream-name.ts";
import { needsOf } from "../model/stream-room.ts";
import type { CatalogueFacts, StoredPolicy } from "../wire/catalogue.ts";
import type { RestoredLogs } from "./restore-logs.ts";

interface Places {
  /** The location of the backup. */
  readonly place: string;
  /** The location of the old cluster's archive. */
  readonly archive?: string | undefined;
}

export interface RestoreAdvice {
  /** How to start the first node, and the others. */
  readonly start: string;
  readonly hints: readonly string[];
  readonly next: string;
}

const pushHint =
  'Any webhooks are paused until "tailrace push resume". They may then send a close again, with another reason and fewer records: receivers must not overwrite what they have saved';
const pauseHint = `Retention and expiry are paused for all restored streams, so disks may fill up. ${resumeHint}`;
const erasureHint = "Repeat the erasures and trims that came after the backup, before clients connect";
const purgeHint =
  "Purge any CDN or caching proxy in front of the cluster: it may serve the lost records at reused offsets for a year";

export function restoreAdvice(restored: RestoredLogs, places: Places): RestoreAdvice {
  const { manifest, facts } = restored;
  const { policy, archiveId } = facts;
  const start = policy
    ? "The backup has an access policy. Start a node on the folder, and let it authenticate callers as before: with --tls-cert, --tls-key and --client-ca for certificates, or with --jwt-keys for JWTs. Add --peer-cert, --peer-key and --peer-ca if it has a peer port"
    : "The backup has no access policy, so later rules and blocks are gone, as are later changes of quotas. Start a node on the folder";
  return {
    start: `${start}. For a cluster, let nodes with empty folders join that node`,
    hints: [
      ...(archiveId === undefined ? [] : archiveHints(manifest, places)),
      ...(policy ? [policyHint(policy)] : []),
      ...(manifest.logs.some(({ name }) => name === consumersName) ? [pushHint] : []),
      ...(manifest.logs.length > 0 ? [pauseHint] : []),
      erasureHint,
      purgeHint,
    ],
    next: 'Next: start the node, and run "tailrace cluster status"',
  };
}

/** What the nodes need for this many streams. Empty if that is nothing special. */
export function capacityWarnings(streams: number, { features }: Pick<CatalogueFacts, "features">): string[] {
  if (streams <= basicStreams) return [];
  const what = `The backup has ${counted(streams, "stream")}`;
  const flag = `Start every node with --streams-max ${streams} or more`;
  // The journals must list all streams, and only this flag enlarges them.
  if (!features.includes("packed_streams")) return [`${what}. ${flag}.`];
  const { memoryBytes, inodes } = needsOf(streams);
  const needs = `Each node needs about ${formatBytes(memoryBytes)} of memory and ${formatCount(inodes)} inodes`;
  return [`${what}. ${needs}.${streams > defaultLimits.streamsMax ? ` ${flag}.` : ""}`];
}

function policyHint({ version }: StoredPolicy): string {
  return `The access policy is back at version ${version}: blocks that were added after the backup are lifted, and rules that were removed apply again. Later changes of quotas are lost too. Before you let clients connect or resume subscriptions, check "tailrace acl show" and "tailrace quotas ls", and repeat each "tailrace acl block"`;
}

function archiveHints({ logs }: Manifest, { place, archive }: Places): string[] {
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
