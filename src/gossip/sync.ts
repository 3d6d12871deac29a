/**
 * Push-pull sync: two members compare their whole views, and each adopts the other's newer entries.
 * - The initiator sends a digest first, so equal views cost one short response.
 * - Otherwise the responder sends its view in pages, sorted by id. Each page has all entries for a range of ids. The
 *   initiator replies with the entries that the page lacks, and with the id after which the next page should start. So
 *   no message exceeds `pageMaxBytes`, however large the cluster is, and the responder keeps no state.
 * - A lost message ends the sync. The next sync starts from the beginning.
 * @module
 */

import { entryBytes, messageBytes } from "./message-size.ts";
import { mergeEntries } from "./rumors.ts";
import { type Gossip, nextSequence, send, senderOf } from "./state.ts";
import type { Entry, MessageBody, MessageOf, NodeId, Sender } from "./types.ts";
import { compareIds } from "./view.ts";

/**
 * Starts a sync with the member at an address.
 * @param about The id expected at that address. The request includes this view's entry for that id, so that the member
 *   can refute being suspected or dead.
 */
export function startSync(g: Gossip, address: string, about?: NodeId): void {
  // A joining member doesn't broadcast the entries that it receives, because the other members already have them.
  const shouldBroadcast = g.view.size > 0;
  if (!shouldBroadcast) syncAfter(g, g.settings.syncTimeoutMs);
  const sequence = nextSequence(g);
  const deadlineMs = g.nowMs + g.settings.syncTimeoutMs + g.slackMs(address);
  g.sync = { kind: "asking", sequence, after: "", shouldBroadcast, deadlineMs };
  const ids = about === undefined ? [g.self.id] : [g.self.id, about];
  const entries = ids.flatMap((id) => entryOf(g, id) ?? []);
  const digest = g.view.digestWith(g.self, g.incarnation);
  send(g, address, { kind: "syncAsk", sequence, digest, entries });
}

/** Periodically syncs with a random member. */
export function syncPeriodically(g: Gossip): void {
  if (g.sync.kind === "asking" && g.nowMs >= g.sync.deadlineMs) g.sync = { kind: "idle" };
  if (g.nowMs < g.nextSyncMs) return;
  if (g.sync.kind === "asking") {
    // rule searches-delay-syncs: postpone the periodic sync instead of skipping it, because a member with many dead
    // peers nearly always has a sync with one of them under way
    g.nextSyncMs = g.sync.deadlineMs;
    return;
  }
  const { syncIntervalMs, syncTimeoutMs } = g.settings;
  syncAfter(g, g.earlySyncs > 0 ? syncTimeoutMs : syncIntervalMs);
  const [member] = g.view.pick(1, () => true);
  // rule compare-views: sync with the picked member, if there is one
  if (!member) return;
  g.earlySyncs = Math.max(0, g.earlySyncs - 1);
  startSync(g, member.info.peerAddress);
}

/** Answers the first message of a sync. */
export function onSyncAsk(g: Gossip, { sender, sequence, digest, entries }: MessageOf<"syncAsk">): void {
  mergeEntries(g, entries, { from: sender.id, shouldBroadcast: true });
  const own = g.view.digestWith(g.self, g.incarnation);
  if (own.high === digest.high && own.low === digest.low) send(g, sender.address, { kind: "syncSame", sequence });
  else sendPage(g, sender, sequence, "");
}

/** Answers a request for the next page. */
export function onSyncNext(g: Gossip, message: MessageOf<"syncNext">): void {
  const { sender, sequence, after, entries } = message;
  mergeEntries(g, entries, { from: sender.id, shouldBroadcast: true });
  sendPage(g, sender, sequence, after);
}

/** Merges the last message of a sync. */
export function onSyncRest(g: Gossip, { sender, entries }: MessageOf<"syncRest">): void {
  mergeEntries(g, entries, { from: sender.id, shouldBroadcast: true });
}

/** Ends a sync whose digests were equal. */
export function onSyncSame(g: Gossip, { sequence }: MessageOf<"syncSame">): void {
  if (g.sync.kind !== "asking" || g.sync.sequence !== sequence) {
    g.counters.stray += 1;
    return;
  }
  g.sync = { kind: "idle" };
  if (g.earlySyncs > 0) syncAfter(g, g.settings.syncIntervalMs);
  g.earlySyncs = 0;
}

/** Merges a page of the responder's view, and replies with the entries that the page lacks. */
export function onSyncPage(g: Gossip, page: MessageOf<"syncPage">): void {
  const { sender, sequence, after, upTo, entries } = page;
  const { sync } = g;
  if (sync.kind !== "asking" || sync.sequence !== sequence || sync.after !== after) {
    g.counters.stray += 1;
    return;
  }
  mergeEntries(g, entries, { from: sender.id, shouldBroadcast: sync.shouldBroadcast });
  const theirs = new Map(entries.map((entry) => [entry.info.id, entry]));
  const isLacking = (own: Entry) => knowsMore(own, theirs.get(own.info.id));
  const head = { kind: "syncNext", sequence, after: upTo ?? "", entries: [] } as const;
  const lacked = entriesWithin(g, { after, upTo, maxBytes: freeBytesOf(g, head), fits: isLacking });
  const next = lacked.upTo ?? upTo;
  if (next === undefined) {
    g.sync = { kind: "idle" };
    if (lacked.entries.length > 0) send(g, sender.address, { kind: "syncRest", entries: lacked.entries });
  } else {
    g.sync = { ...sync, after: next, deadlineMs: g.nowMs + g.settings.syncTimeoutMs + g.slackMs(sender.address) };
    send(g, sender.address, { ...head, after: next, entries: lacked.entries });
  }
}

/** Schedules the next sync in about `ms`, with jitter. */
function syncAfter(g: Gossip, ms: number): void {
  g.nextSyncMs = g.nowMs + ms * (0.5 + g.random());
}

function sendPage(g: Gossip, to: Sender, sequence: number, after: NodeId): void {
  const head = { kind: "syncPage", sequence, after, upTo: undefined, entries: [] } as const;
  const { entries, upTo } = entriesWithin(g, {
    after,
    upTo: undefined,
    maxBytes: freeBytesOf(g, head),
    fits: () => true,
  });
  send(g, to.address, { ...head, upTo, entries });
}

/** Returns how many bytes of entries fit into a message. */
function freeBytesOf(g: Gossip, head: MessageBody): number {
  // Reserve space for the id that ends the page, which isn't known yet. No id is longer than `tagsMaxBytes`.
  return g.settings.pageMaxBytes - messageBytes({ ...head, sender: senderOf(g) }) - g.settings.tagsMaxBytes;
}

/**
 * Collects the matching entries with ids in (`after`, `upTo`], in order, up to `maxBytes`. The returned `upTo`
 * is the last id covered, or undefined if the whole range is covered.
 */
function entriesWithin(
  g: Gossip,
  of: { after: NodeId; upTo: NodeId | undefined; maxBytes: number; fits: (entry: Entry) => boolean },
): { entries: Entry[]; upTo: NodeId | undefined } {
  const entries: Entry[] = [];
  let freeBytes = of.maxBytes;
  let last = of.after;
  for (const id of idsAfter(g, of.after)) {
    if (of.upTo !== undefined && compareIds(id, of.upTo) > 0) break;
    const entry = entryOf(g, id);
    if (entry && of.fits(entry)) {
      // rule sync-in-pages: otherwise a large view would be sent as one message that exceeds `pageMaxBytes`
      freeBytes -= entryBytes(entry);
      if (freeBytes < 0) return { entries, upTo: last };
      entries.push(entry);
    }
    last = id;
  }
  return { entries, upTo: undefined };
}

/** Yields all ids greater than `after` in order, including this member's. */
function* idsAfter(g: Gossip, after: NodeId): Generator<NodeId> {
  const ids = g.view.sortedIds();
  let [low, high] = [0, ids.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compareIds(ids[middle] ?? "", after) > 0) high = middle;
    else low = middle + 1;
  }
  let ownIsDue = compareIds(g.self.id, after) > 0;
  for (const id of ids.slice(low)) {
    if (ownIsDue && compareIds(g.self.id, id) < 0) {
      yield g.self.id;
      ownIsDue = false;
    }
    yield id;
  }
  if (ownIsDue) yield g.self.id;
}

function entryOf(g: Gossip, id: NodeId): Entry | undefined {
  if (id === g.self.id) return selfEntry(g);
  const member = g.view.members.get(id);
  if (member) return { info: member.info, incarnation: member.incarnation, is: member.standing.kind, ageMs: 0 };
  const tombstone = g.view.tombstones.get(id);
  if (!tombstone) return undefined;
  const { info, incarnation, how, sinceMs } = tombstone;
  // rule tombstones-keep-their-age: otherwise members would pass a tombstone back and forth, and it would never expire
  return { info, incarnation, is: how, ageMs: g.nowMs - sinceMs };
}

function selfEntry(g: Gossip): Entry | undefined {
  const own = { info: g.self, incarnation: g.incarnation, ageMs: 0 };
  switch (g.standing.kind) {
    case "member":
      return { ...own, is: "alive" };
    case "contending":
    case "displaced":
      // rule only-holders-claim-names: another process holds this node id, or may hold it. If this process sent an
      // entry, members that don't know the other process would accept this one as the holder
      return undefined;
    case "leaving":
    case "gone":
      return { ...own, is: "left" };
  }
}

/** Whether `own` overrides `theirs`. A suspicion alone is no reason to send an entry. */
function knowsMore(own: Entry, theirs: Entry | undefined): boolean {
  if (!theirs) return true;
  if (own.incarnation !== theirs.incarnation) return own.incarnation > theirs.incarnation;
  return rank[own.is] > rank[theirs.is];
}

const rank = { alive: 0, suspect: 0, dead: 1, left: 2 } as const satisfies Record<Entry["is"], number>;
