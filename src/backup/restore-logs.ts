/**
 * Writes the segments of a backup's streams, and collects what the new catalogue must say about them. If loss is
 * accepted, a damaged stream keeps one intact part (see `survey.ts`).
 * @module
 */

import { bytesOf, type CopiedLog, type Manifest } from "../archive/manifest.ts";
import { pieceBetween } from "../archive/pieces.ts";
import type { Store } from "../archive/store.ts";
import { coldHint } from "../archive/unreadable-error.ts";
import { present } from "../base/assert.ts";
import { counted } from "../base/units.ts";
import { ConsumersSeen } from "../consumer/rewind.ts";
import type { Disk } from "../host/disk.ts";
import type { OfflineHost } from "../host/host.ts";
import type { SnapshotLog } from "../log/recovery/new-journal.ts";
import type { LogPosition } from "../log/state/types.ts";
import type { ArchiveList } from "../model/archive-list.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { beyondPlan, type Loss, newPlanHint, whyBeyondPlan } from "../model/loss-plan.ts";
import { consumersName } from "../model/stream-name.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { FactsSeen } from "../offline/check/facts-seen.ts";
import { metaGroup, type StreamsSeen } from "../offline/check/streams-seen.ts";
import type { CatalogueFacts, StoredPolicy, StoredStream } from "../wire/catalogue.ts";
import { createdStateBytes, decodeCheckpoint, encodeCreatedState } from "../wire/checkpoint.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { archiveFeature, snapshotsFeature } from "../wire/features.ts";
import { SplitCreation, splitCreation } from "../wire/split-creation.ts";
import type { StoredCreation } from "../wire/stored-stream.ts";
import { archivedRangesOf, ListedPieces, missingObjectsOf, piecesOf } from "./archived-part.ts";
import { BackupError } from "./backup-error.ts";
import { readCatalogue } from "./catalogue.ts";
import { damageLines, lossesOf, reportFiles } from "./damage-report.ts";
import { type Expiring, ExpirySeen } from "./expiry.ts";
import { forEachLog } from "./for-each-log.ts";
import { type NewBatch, writeLog } from "./log-writer.ts";
import { allDamageOf, keptPart, type Part, type PartChoice, type Survey, surveyLog } from "./survey.ts";
import type { Tally } from "./tally.ts";

export interface Source {
  readonly store: Store;
  readonly manifest: Manifest;
  readonly acceptLoss: boolean;
  /** Without `acceptLoss`, these losses are accepted. */
  readonly planned?: readonly Loss[] | undefined;
  readonly part: PartChoice;
  /** If false, retention by age and expiry at a fixed time are turned off. */
  readonly retention: boolean;
  /** If false, idle lifetimes and expiry at a fixed time are removed. */
  readonly lifetimes: boolean;
  /** Receives warnings for the user. */
  readonly notify: (message: string) => void;
}

export interface RestoredLogs {
  /** The backup's manifest, reduced to what was restored. */
  readonly manifest: Manifest;
  readonly placed: readonly SnapshotLog[];
  /** The entries of the manifest's logs, by id. Each is made on demand. */
  readonly streams: Iterable<StoredStream>;
  /** Ids of the streams that have no log. The node creates it. */
  readonly emptied: readonly number[];
  readonly settings: VersionedSettings | undefined;
  readonly facts: CatalogueFacts;
  readonly catalogueEnd: Omit<LogPosition, "digest">;
  readonly damaged: readonly Survey[];
  readonly expiring: readonly Expiring[];
}

interface Context extends Source {
  readonly disk: Disk;
  readonly clock: OfflineHost["clock"];
  readonly folder: string;
  readonly seen: StreamsSeen;
  readonly tally: Tally;
  /** Undefined if no log has an archived part. */
  readonly listed: ListedPieces | undefined;
}

interface RestoredLog {
  /** The replication factor at the end of the restored log. */
  readonly factor?: number | undefined;
  /** Ends where the restored batches do. It may have only its last piece. */
  readonly log: CopiedLog;
  /** Undefined if the log has no batch. */
  readonly placed?: SnapshotLog;
  readonly damaged?: Survey;
  readonly expiring?: Expiring | undefined;
  readonly isClosed?: boolean;
}

export async function restoreLogs(
  { disk, clock }: OfflineHost,
  folder: string,
  source: Source,
  tally: Tally,
): Promise<RestoredLogs> {
  const { store, manifest } = source;
  const meta = present(
    manifest.logs.find(({ id }) => id === metaGroup),
    "the backup has no catalogue",
  );
  const catalogue = await readCatalogue(store, meta);
  const { seen } = catalogue;
  const damaged: Survey[] = catalogue.damage.length > 0 ? [catalogue] : [];
  if (damaged.length > 0 && !isAccepted(source, catalogue)) throw await rejection(source, catalogue);
  const last = catalogue.parts.at(-1)?.end;
  const endIndex = present(meta.pieces.at(-1), "the catalogue has no batch").endIndex;
  // A checkpoint and its pages have the whole catalogue, so only damage after the last one loses anything.
  const isCatalogueWhole = last?.index === endIndex && !seen.lacksPages;
  const policy = isCatalogueWhole ? seen.facts.policy : policyOf(source, seen);
  const logs = manifest.logs.filter(({ id }) => id !== metaGroup && (!isCatalogueWhole || seen.catalogue.has(id)));
  await removeOtherLogs(
    disk,
    folder,
    logs.map(({ id }) => id),
  );

  if (manifest.archiveId !== undefined) seen.features.add(archiveFeature);
  const listedPieces = archivedRangesOf(logs).length === 0 ? undefined : await listArchive(source);
  const context = { ...source, disk, clock, folder, seen, tally, listed: listedPieces };
  const others = logs.filter(({ name }) => name !== consumersName);
  const countDone = tally.step("restoring streams", others.length);
  const results = await forEachLog(others, bytesOf, (log) => restoreLog(context, log, new Map()), countDone);
  // `_consumers` comes last, because its cursors depend on where the other streams end.
  // A log that keeps its close has lost no record. A subscription that has delivered the close is one beyond its end.
  const open = results.filter(({ isClosed }) => !isClosed);
  const ends = new Map(open.map(({ log }) => [log.id, log.nextOffset]));
  for (const log of logs) if (log.name === consumersName) results.push(await restoreLog(context, log, ends));
  for (const result of results) if (result.damaged) damaged.push(result.damaged);
  if (damaged.length > 0) await reportFiles(store, manifest, damaged, source.notify);

  const placed = results.flatMap((result) => result.placed ?? []);
  await removeOtherLogs(
    disk,
    folder,
    placed.map(({ group }) => group),
  );
  const isKnown = ({ log }: RestoredLog) => seen.of(log.id) !== undefined;
  for (const { log } of results.filter((result) => !isKnown(result))) {
    const why = "the backup has neither records nor settings of it";
    source.notify(`Stream "${log.name}" is not restored: ${why}. Create it again.`);
  }
  const listed = results.filter(isKnown);
  const streams = {
    *[Symbol.iterator]() {
      for (const result of listed.toSorted((a, b) => a.log.id - b.log.id)) yield entryOf(result, seen, source);
    },
  };
  return {
    manifest: { ...manifest, logs: listed.map(({ log }) => log) },
    placed,
    streams,
    emptied: listed.filter((result) => result.placed === undefined).map(({ log }) => log.id),
    settings: seen.settings,
    facts: {
      ...seen.salvaged,
      policy,
      archiveId: manifest.archiveId === undefined ? seen.archiveId : Buffer.from(manifest.archiveId, "hex"),
      archiveClaimId: undefined,
    },
    catalogueEnd: { term: 0, appendTimeMicros: 0, ...last, index: endIndex, offset: meta.nextOffset },
    damaged,
    expiring: results.flatMap((result) => result.expiring ?? []),
  };
}

/** A cold piece is intact, and a restore doesn't read it. */
async function listArchive({ store, notify }: Source): Promise<ListedPieces> {
  const listed = await ListedPieces.in(store, { acceptsCold: true });
  const cold = listed.coldCount;
  if (cold > 0)
    notify(`Nodes may be unable to read ${counted(cold, "archived object")} in ${store.name}. ${coldHint}.`);
  return listed;
}

/** @param ends The next offsets of the streams whose consumers must be moved back, by id. */
async function restoreLog(context: Context, log: CopiedLog, ends: ReadonlyMap<number, number>): Promise<RestoredLog> {
  if (log.pieces.length === 0) return { log };
  const { store, listed, seen } = context;
  // The archived part stays where it is. Only `--check` reads its pieces.
  const archiveDamage = listed === undefined ? [] : await missingObjectsOf(store, log, listed);
  const whole = archiveDamage.length === 0 ? await writePart(context, log, undefined, ends) : undefined;
  if (whole !== undefined) return whole;
  const survey = { ...(await surveyLog(store, log, ({ batches }) => learn(seen, batches))), archiveDamage };
  const isDamaged = allDamageOf(survey).length > 0;
  if (isDamaged && !isAccepted(context, survey)) throw await rejection(context, survey);
  const part = keptPart(survey, context.part);
  if (part === undefined) return { log: { ...log, pieces: [], archived: undefined }, damaged: survey };
  const kept = await writePart(context, log, part, ends);
  if (kept !== undefined) return isDamaged ? { ...kept, damaged: survey } : kept;
  const why = `its files in ${context.store.name} differ from one read to the next`;
  throw new BackupError(`Cannot restore stream "${log.name}": ${why}. Check their disk, then run the command again.`);
}

/** Writes a part of a log, or all of it. Returns undefined if a piece is damaged. */
async function writePart(
  context: Context,
  log: CopiedLog,
  part: Part | undefined,
  ends: ReadonlyMap<number, number>,
): Promise<RestoredLog | undefined> {
  const { disk, folder, store, seen, tally } = context;
  const expiry = new ExpirySeen(log.archived?.first?.offset);
  const [consumers, replayed] = [new ConsumersSeen(ends), new FactsSeen()];
  let restored = log;
  const placed = await writeLog(disk, folder, {
    store,
    group: log.id,
    pieces: (part ?? log).pieces,
    endIndex: part?.end.index,
    visit(run) {
      learn(seen, run.batches);
      for (const batch of run.batches) {
        expiry.visit(batch);
        consumers.visit(batch);
        replayed.visit(batch);
      }
      const { start, end, bytes } = run;
      const isWhole = part === undefined && end.offset === log.nextOffset;
      const pieces = [pieceBetween(log.id, start, end, bytes.length)];
      restored = isWhole ? log : { ...log, nextOffset: end.offset, pieces };
      tally.add(bytes.length, end.offset - start.offset);
    },
    additions: () => [
      ...consumers.rewinds(),
      ...withList(replayed, log.archived),
      ...settingsChange(replayed.facts?.settings, context),
    ],
  });
  if (placed === undefined) return undefined;
  const facts = present(replayed.facts, "a log begins with a checkpoint");
  // The snapshot's batch may be in the archive.
  if (facts.snapshot !== undefined) seen.features.add(snapshotsFeature);
  if (part !== undefined && log.name !== consumersName && seen.features.has(snapshotsFeature))
    context.notify(`stream "${log.name}": ${replayed.keptSnapshotText}.`);
  // A quota may have given the stream an earlier end than its settings have.
  const expiresAt = seen.stream(log.id)?.lifetime?.expiresAtMicros || facts.settings.expiresAt;
  const kept = { ...facts, settings: keptSettings({ ...facts.settings, expiresAt }, context) };
  const expiring = await expiry.expiring(log.name, kept, context.clock.nowMicros(), piecesOf(store, log));
  return {
    log: restored,
    placed,
    expiring,
    factor: facts.settings.replicationFactor,
    isClosed: replayed.isClosed,
  };
}

/** Takes from a stream's batches what the copy of the catalogue lacks, because it is damaged or older. */
function learn(seen: StreamsSeen, batches: readonly StoredBatch[]): void {
  for (const batch of batches) {
    // A checkpoint has the stream's settings, and stands in for a lost creation.
    if (batch.kind === BatchKind.checkpoint) seen.visit(batch, false);
    else seen.noteFeatures(batch);
  }
}

/** If a log has lost the batch with its last list, the manifest's list replaces it. So the archived records stay. */
function withList({ list, logStart }: FactsSeen, archived: ArchiveList | undefined): NewBatch[] {
  if (archived?.first === undefined || list?.version === archived.version) return [];
  const trim = controlKinds.trim.encode({ logStart: Math.max(logStart, archived.first.offset), baseIndex: 0 });
  const next = controlKinds.archived.encode({ ...archived, version: (list?.version ?? 0) + 1 });
  return [
    { kind: BatchKind.trim, recordCount: 0, payload: trim },
    { kind: BatchKind.archived, recordCount: 0, payload: next },
  ];
}

/** Applies `--no-retention` and `--no-lifetimes`. Returns `settings` itself if that changes nothing. */
function keptSettings(settings: VersionedSettings, { retention, lifetimes }: Source): VersionedSettings {
  const retentionAgeS = retention ? settings.retentionAgeS : 0;
  const idleTtlS = lifetimes ? settings.idleTtlS : 0;
  const expiresAt = retention && lifetimes ? settings.expiresAt : 0;
  const isSame =
    retentionAgeS === settings.retentionAgeS && idleTtlS === settings.idleTtlS && expiresAt === settings.expiresAt;
  return isSame ? settings : { ...settings, retentionAgeS, idleTtlS, expiresAt };
}

function settingsChange(settings: VersionedSettings | undefined, source: Source): NewBatch[] {
  const kept = settings && keptSettings(settings, source);
  if (kept === undefined || kept === settings) return [];
  const payload = controlKinds.settings.encode({ ...kept, version: kept.version + 1 });
  return [{ kind: BatchKind.settings, recordCount: 0, payload }];
}

/** A stream without a log takes its settings from its creation. */
function withKeptSettings(creation: StoredCreation, source: Source): StoredCreation {
  const state = decodeCheckpoint(createdStateBytes(creation));
  const checkpoint = encodeCreatedState({ ...state, settings: keptSettings(state.settings, source) });
  return { name: creation.name, startOffset: creation.startOffset, checkpoint };
}

/** A stream's entry in the new catalogue. */
function entryOf({ log, placed, damaged, factor }: RestoredLog, seen: StreamsSeen, source: Source): StoredStream {
  const stream = present(seen.stream(log.id), "the stream is known");
  // A stream that has lost all its batches continues at its old end, so that no offset is reused.
  const startOffset = damaged && placed === undefined ? log.nextOffset : stream.creation.startOffset;
  const { lifetime, ...lasting } = stream;
  const idle = source.lifetimes && lifetime?.idleTtlS ? { lifetime: { ...lifetime, expiresAtMicros: 0 } } : {};
  const kept = (source.lifetimes && source.retention) || lifetime?.hasExpired ? stream : { ...lasting, ...idle };
  const creation = splitCreation(placed === undefined ? withKeptSettings(stream.creation, source) : stream.creation);
  // Otherwise the new cluster would have to poll the settings of all streams.
  const hasInitialFactor = factor === creation.factor;
  return {
    ...kept,
    nodes: [],
    creation: new SplitCreation(creation.name, startOffset, creation),
    ...(hasInitialFactor && { hasInitialFactor }),
  };
}

/** The access policy of a backup whose catalogue has lost its last changes. */
function policyOf({ manifest: { policy, name }, notify }: Source, seen: StreamsSeen): StoredPolicy | undefined {
  if (policy !== undefined) return policy ?? undefined;
  const found =
    seen.facts.policy === undefined ? "without a policy" : `with version ${seen.facts.policy.version} of the policy`;
  const hint =
    'Before you let clients connect, check it with "tailrace acl show", and set your own with "tailrace acl set"';
  notify(`Backup ${name} may have lost changes of the access policy, and is restored ${found}. ${hint}.`);
  return seen.facts.policy;
}

/** Removes what an earlier run or attempt has written for other streams. */
async function removeOtherLogs(disk: Disk, folder: string, ids: readonly number[]): Promise<void> {
  const kept = new Set(ids.map(String));
  for (const name of (await disk.list(`${folder}/groups`)) ?? []) {
    if (!kept.has(name)) await disk.remove(`${folder}/groups/${name}`);
  }
}

function isAccepted({ acceptLoss, planned, part }: Source, survey: Survey): boolean {
  return acceptLoss || (planned !== undefined && beyondPlan(planned, lossesOf(survey, part)).length === 0);
}

async function rejection({ store, manifest, part, planned, notify }: Source, survey: Survey): Promise<BackupError> {
  const hint = await reportFiles(store, manifest, [survey], notify);
  for (const line of damageLines([survey], part)) notify(`${line}.`);
  const why = planned && whyBeyondPlan(planned, lossesOf(survey, part));
  if (why !== undefined) return new BackupError(`Cannot restore backup ${manifest.name}: ${why}. ${newPlanHint}.`);
  return new BackupError(
    `Cannot restore backup ${manifest.name}: it is damaged. --check lists all damage. ${hint}. Otherwise add --accept-loss to restore the rest.`,
  );
}
