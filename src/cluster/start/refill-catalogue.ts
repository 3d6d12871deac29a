/**
 * Completes the catalogue that a repair has rebuilt on a cluster's only voter, from those of its observers. This precedes
 * replication, in which the observers would drop their catalogues, and all streams that the rebuilt one lacks. The streams
 * get their records back afterwards, like any repaired only copy (`resume-repaired.ts`). Each step is safe to repeat.
 * @module
 */
import { present } from "../../base/assert.ts";
import { concurrently } from "../../base/concurrently.ts";
import { shellWord } from "../../base/shell-word.ts";
import { sleep } from "../../base/sleep.ts";
import { Catalogue } from "../../catalogue/catalogue.ts";
import type { CatalogueEntries } from "../../catalogue/entries.ts";
import { rebuiltLog } from "../../catalogue/rebuilt-log.ts";
import { systemHash } from "../../host/hash.ts";
import { batchBytes, readBatch } from "../../log/format/batch-reader.ts";
import { type RebuiltFrom, readMembers, writeMembers } from "../../log/members-file.ts";
import { markRepaired, repairedIn } from "../../log/repaired-marker.ts";
import type { DataFolder, GroupLog } from "../../log/state/types.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { skippedIndexes } from "../../model/rebuilt-index.ts";
import { askRange } from "../../peer/copies.ts";
import type { NodeId } from "../../raft/types.ts";
import { decodeStoredCheckpoint } from "../../replica/checkpoints.ts";
import { groupOf } from "../../replica/cluster-replicas.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { mergeCatalogues } from "../recovery/merge-catalogues.ts";
import type { OtherNodes } from "../status/other-nodes.ts";
import type { ClusterNodeOptions } from "./options.ts";

interface Member {
  readonly options: ClusterNodeOptions;
  readonly folder: DataFolder;
  readonly clusterId: string;
  readonly others: OtherNodes;
}

const askIntervalMs = 250;
/** A node that has just started doesn't know the others yet. */
const quietMs = 5_000;
const rangeBytes = 1 << 20;
/** Concurrent creations share a sync. */
const logsAtOnce = 500;

/** Resolves at once unless a repair has asked for it. Otherwise waits until each observer has answered. */
export async function refillCatalogue(member: Member): Promise<void> {
  const { host, dataFolder } = member.options;
  const members = await readMembers(host.disk, dataFolder, systemHash);
  if (members?.rebuilt === undefined) return;
  const { rebuilt, observers } = members;
  const log = present(member.folder.log(metaGroup), "the node has joined its cluster");
  // An interrupted repair may have left the old catalogue in place.
  if (log.base.index >= rebuilt.index) {
    const observed = await awaitObservers(member, observers);
    await install(member, log, rebuilt, { observed, observers });
  }
  await writeMembers(host.disk, dataFolder, systemHash, { ...members, rebuilt: undefined });
}

/** The most complete catalogue. Undefined without observers. */
async function awaitObservers(member: Member, observers: readonly NodeId[]): Promise<Catalogue | undefined> {
  const { host, dataFolder, logger, progress, fault } = member.options;
  const missing = new Set(observers);
  const why = () => {
    const names = [...missing];
    const command = `tailrace repair ${shellWord(dataFolder)} --without ${names.join(",")} --accept-loss`;
    return (
      `the repaired list of streams is incomplete. Start ${names.join(", ")}, which may have the lost streams. ` +
      `Only if that data is lost for good, stop this node and run "${command}"`
    );
  };
  const advice = host.clock.after(quietMs, () => logger.error(`This node can't start yet: ${why()}`));
  let best: Catalogue | undefined;
  try {
    while (missing.size > 0) {
      progress(why());
      // One at a time, because each catalogue may take hundreds of megabytes.
      for (const node of [...missing]) {
        const observed = await fault.race(catalogueOf(member, node).catch(() => undefined));
        if (observed === undefined) continue;
        missing.delete(node);
        if (observed.end > (best?.end ?? 0)) best = observed;
      }
      if (missing.size > 0) await fault.race(sleep(host.clock, askIntervalMs));
    }
    return best;
  } finally {
    advice.cancel();
  }
}

/** Undefined if the node hasn't opened its catalogue yet, or lacks pages of it. */
async function catalogueOf({ others, clusterId }: Member, node: NodeId): Promise<Catalogue | undefined> {
  let catalogue: Catalogue | undefined;
  for (let from = 0; ;) {
    const request = { group: metaGroup, from, maxBytes: rangeBytes };
    const range = await others.ask(node, (transport) => askRange(transport, clusterId, request));
    if (range === undefined) return undefined;
    if (range.batches.length === 0 && range.baseIndex <= from) return catalogue?.end === from ? catalogue : undefined;
    from = Math.max(from, range.baseIndex);
    for (let bytes = range.batches; bytes.length > 0; from++) {
      const batch = readBatch(bytes, metaGroup, systemHash);
      if (batch?.index !== from) return undefined;
      bytes = bytes.subarray(batchBytes(batch));
      catalogue = catalogueAfter(batch, catalogue);
    }
  }
}

/** The rebuilt catalogue, whose log has no change yet. */
async function ownCatalogue(log: GroupLog, checkpoint: StoredBatch): Promise<Catalogue> {
  const catalogue = present(catalogueAfter(checkpoint, undefined), "a checkpoint of _meta has the catalogue");
  for (let index = checkpoint.index + 1; catalogue.lacksPages;) {
    const batches = await log.read({ from: { index }, belowIndex: log.durableEnd.index, maxBytes: rangeBytes });
    index = present(batches.at(-1), "a rebuilt catalogue has all its pages").index + 1;
    for (const batch of batches) catalogueAfter(batch, catalogue);
  }
  return catalogue;
}

/** Applies a committed batch. A checkpoint that doesn't continue the catalogue begins a new one. */
function catalogueAfter(batch: StoredBatch, catalogue: Catalogue | undefined): Catalogue | undefined {
  if (batch.kind === BatchKind.checkpoint && catalogue?.end !== batch.index) {
    const stored = decodeStoredCheckpoint(batch).catalogue;
    return stored && new Catalogue(stored, batch.index + 1);
  }
  catalogue?.addBatch(batch, batch.payload);
  catalogue?.commit(batch.index + 1);
  return catalogue;
}

async function install(
  member: Member,
  log: GroupLog,
  rebuilt: RebuiltFrom,
  { observed, observers }: { observed: Catalogue | undefined; observers: readonly NodeId[] },
): Promise<void> {
  const checkpoint = await log.lastCheckpoint();
  const state = decodeStoredCheckpoint(checkpoint);
  const own = await ownCatalogue(log, checkpoint);
  const { facts: merged, entries } = mergeCatalogues(own, rebuilt, observed);
  if (merged.features.includes("packed_streams")) member.folder.allowPacking((group) => group === metaGroup);
  await addBlankLogs(member, entries);
  const index = Math.max(log.durableEnd.index, (observed?.end ?? 0) + skippedIndexes);
  const chosen = { ...merged.chosen, observers };
  const facts = { ...merged, chosen, ...(merged.archiveId && { shortenedIndex: index }) };
  const { baseOffset, appendTimeMicros } = checkpoint;
  const position = { index, baseOffset, term: log.durableEnd.term, appendTimeMicros };
  await log.install(rebuiltLog({ position, state, facts, entries }, systemHash));
}

/** A log that the node created by itself could be its stream's only voter, and would lead without the records. */
async function addBlankLogs({ options, folder }: Member, entries: CatalogueEntries): Promise<void> {
  const { disk } = options.host;
  const lacking = [...entries.keys()].filter((id) => folder.peek(id) === undefined);
  await markRepaired(disk, options.dataFolder, lacking);
  const marked = [...new Set(await repairedIn(disk, options.dataFolder))].filter((id) => entries.has(id));
  await concurrently(marked, logsAtOnce, async (id) => {
    const group = groupOf(present(entries.get(id), "the stream has an entry"));
    if (folder.peek(id) === undefined) await folder.create(group).made;
    const { generation, durableEnd } = present(folder.peek(id), "the log was created");
    if (generation === 0 && durableEnd.index === 1) await folder.rebuild(group);
  });
}
