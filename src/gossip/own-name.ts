/**
 * Handles claims about this member's own id. The id is also called its *name*. A claim may be about this process, an
 * earlier process with the id, or a *rival* that uses the id at the same time.
 * - Claims about this process are refuted with a higher incarnation (SWIM 4.2).
 * - Another process with the id may be long dead. This process takes over the name if the other process is known to be
 *   gone, used this process's address, or doesn't answer.
 * - If the other process answers, two nodes were given the same id. The older process keeps the id, and both report the
 *   conflict. The younger process is *displaced*: it refutes nothing, and checks again after `conflictIntervalMs`. This
 *   keeps the name from flapping between the two.
 * @module
 */
import { worsenHealth } from "./health.ts";
import { broadcast, type Gossip, nextSequence, type Rival, type Standing, send, shouldReport } from "./state.ts";
import type { Claim, Conflict, MessageOf, Rumor, Sender } from "./types.ts";

/** Unanswered pings after which a rival counts as gone. */
const triesMax = 3;

/** A rumor says that this process is suspected. */
export function onClaimedSuspect(g: Gossip, { instance, incarnation }: Claim): void {
  if (instance === g.self.instance && incarnation >= g.incarnation) refute(g, incarnation);
}

/** A rumor says that a process with this id is dead, or left. */
export function onClaimedGone(g: Gossip, { instance, incarnation }: Claim): void {
  if (incarnation < g.incarnation) return;
  if (instance === g.self.instance) {
    refute(g, incarnation);
    return;
  }
  switch (g.standing.kind) {
    case "member":
      takeOver(g, { instance, incarnation });
      return;
    case "contending":
    case "displaced":
      if (incarnation >= g.standing.rival.incarnation) takeOver(g, { instance, incarnation });
      return;
    case "leaving":
    case "gone":
      return;
  }
}

/** A rumor says that a process with this id is alive. */
export function onClaimedAlive(g: Gossip, rival: Rival): void {
  const { info, incarnation } = rival;
  if (info.instance === g.self.instance || incarnation < g.incarnation) return;
  const { standing } = g;
  switch (standing.kind) {
    case "member":
      onRivalAlive(g, rival);
      return;
    case "contending":
    case "displaced":
      if (incarnation <= standing.rival.incarnation) return;
      // rule ask-each-rival: the newly reported rival may be long dead
      if (info.instance !== standing.rival.info.instance) contend(g, rival, triesMax);
      else g.standing = { ...standing, rival };
      return;
    case "leaving":
    case "gone":
      return;
  }
}

/** Handles a ping from another process that has this member's id. */
export function onRivalPing(g: Gossip, address: string): void {
  if (g.standing.kind === "member") reportConflict(g, address, "self");
}

/**
 * Returns the rumors for the ack to a rival's ping. If that rival displaced this process, the rumors confirm that the
 * rival holds the name.
 */
export function yieldTo({ standing }: Gossip, { instance }: Sender): readonly Rumor[] {
  if (standing.kind !== "displaced" || standing.rival.info.instance !== instance) return [];
  // rule displaced-yield: otherwise two processes that displaced each other would both wait forever
  return [{ kind: "alive", ...standing.rival }];
}

/** Resolves the conflict if the ack comes from the rival. Returns false for any other ack. */
export function onRivalAck(g: Gossip, ack: MessageOf<"ack">): boolean {
  const { standing } = g;
  if (standing.kind !== "contending" || ack.sequence !== standing.sequence) return false;
  const { sender } = ack;
  const incarnation = Math.max(standing.rival.incarnation, sender.incarnation);
  const hasName = sender.incarnation > g.incarnation || (standing.wasDisplaced && sender.incarnation === g.incarnation);
  // rule holder-wins-ties: the rival measured its uptime at some point during the ping's round trip. If the two start
  // times differ by less than that, both processes could count as the older one. So the current holder keeps the name
  const comparedMs = hasName ? standing.sentMs : g.nowMs;
  const upMs = comparedMs - g.startedMs;
  // rule elder-keeps-name: otherwise a new process with a duplicate id could displace a running member
  const isOlder = upMs > ack.upMs || (upMs === ack.upMs && g.self.instance > sender.instance);
  const isYielded = ack.rumors.some((rumor) => rumor.kind === "alive" && rumor.info.instance === g.self.instance);
  // rule take-yielded-names: otherwise two processes that displaced each other could both keep waiting for the name
  const isHolder = isOlder || isYielded;
  reportConflict(g, sender.address, isHolder ? "self" : "other");
  if (isHolder) takeOver(g, { instance: sender.instance, incarnation });
  else g.standing = displacedBy(g, standing.rival);
  return true;
}

/** Runs the timers of a name conflict: pings the rival again, or takes over the name after the last try. */
export function contestName(g: Gossip): void {
  const { standing } = g;
  switch (standing.kind) {
    case "contending": {
      if (g.nowMs < standing.deadlineMs) return;
      const { rival, triesLeft } = standing;
      if (triesLeft > 0) contend(g, rival, triesLeft);
      else takeOver(g, { instance: rival.info.instance, incarnation: rival.incarnation });
      return;
    }
    case "displaced":
      if (g.nowMs >= standing.retryAtMs) contend(g, standing.rival, triesMax);
      return;
    case "member":
    case "leaving":
    case "gone":
      return;
  }
}

/** Broadcasts this member's current info with an incarnation higher than `above`. */
export function announceSelf(g: Gossip, above: number): void {
  g.incarnation = above + 1;
  broadcast(g, { kind: "alive", info: g.self, incarnation: g.incarnation });
}

/** Answers a `who` message, in which a peer asks for this member's `alive` rumor. */
export function onWho(g: Gossip, { address }: Sender): void {
  if (g.standing.kind !== "member") return;
  send(g, address, { kind: "gossip", rumors: [{ kind: "alive", info: g.self, incarnation: g.incarnation }] });
}

function refute(g: Gossip, incarnation: number): void {
  // Only the holder of the name refutes. While the name is contested, the cluster may know a rival with a higher
  // incarnation, and would ignore the refutation.
  if (g.standing.kind !== "member") return;
  worsenHealth(g, 1);
  // rule refute-suspicion: otherwise the other members would consider this live member dead
  announceSelf(g, incarnation);
}

function onRivalAlive(g: Gossip, rival: Rival): void {
  const { info, incarnation } = rival;
  const { overridden } = g;
  // rule answer-ends-takeover: a rival that raised its incarnation after the takeover is alive, even if unreachable
  const hasAnswered = overridden?.instance === info.instance && incarnation > overridden.incarnation;
  if (hasAnswered) {
    g.standing = displacedBy(g, rival);
    reportConflict(g, info.peerAddress, "other");
  } else if (info.peerAddress === g.self.peerAddress) {
    // Only one process can listen on an address, so the rival is gone.
    takeOver(g, { instance: info.instance, incarnation });
  } else {
    // rule ask-rival-first: the rival may be alive, and two live processes would keep taking the name from each other
    contend(g, rival, triesMax);
  }
}

function takeOver(g: Gossip, { instance, incarnation }: Omit<Claim, "id">): void {
  g.standing = { kind: "member" };
  announceSelf(g, incarnation);
  g.overridden = { instance, incarnation: g.incarnation };
}

function contend(g: Gossip, rival: Rival, tries: number): void {
  const { standing } = g;
  const wasDisplaced = standing.kind === "displaced" || (standing.kind === "contending" && standing.wasDisplaced);
  const sequence = nextSequence(g);
  const sentMs = g.nowMs;
  const deadlineMs = sentMs + g.settings.probeTimeoutMs;
  g.standing = { kind: "contending", rival, sequence, triesLeft: tries - 1, wasDisplaced, sentMs, deadlineMs };
  send(g, rival.info.peerAddress, { kind: "ping", sequence, target: g.self.id, rumors: [] });
}

function displacedBy(g: Gossip, rival: Rival): Standing {
  return { kind: "displaced", rival, retryAtMs: g.nowMs + g.settings.conflictIntervalMs };
}

function reportConflict(g: Gossip, otherAddress: string, heldBy: Conflict["heldBy"]): void {
  // rule report-conflicts-rarely: otherwise every ping or ack from the rival would report the same conflict again
  if (!shouldReport(g, "conflict", g.settings.conflictIntervalMs)) return;
  const { id, peerAddress } = g.self;
  g.effects.push({ kind: "conflict", conflict: { id, ownAddress: peerAddress, otherAddress, heldBy } });
}
