/**
 * Handles claims about this member's own id. The id is also called its *name*. A claim may be about this process, an
 * earlier process with the id, or a *rival* that uses the id at the same time.
 * - Claims about this process are refuted with a higher incarnation (SWIM 4.2).
 * - Another process with the id may be long dead. This process takes over the name if the other process is known to be
 *   gone, had the same address, or doesn't answer.
 * - If the other process answers, two nodes were given the same id. The older process keeps the id, and both report the
 *   conflict. The younger process is *displaced*: it refutes nothing, and checks again after `conflictIntervalMs`. This
 *   keeps the name from flapping between the two.
 * @module
 */
import { worsenHealth } from "./health.ts";
import { broadcast, type Gossip, nextSequence, type Rival, senderOf, shouldReport } from "./state.ts";
import type { Claim, Conflict, Effect, Message, Rumor, Sender } from "./types.ts";

/** Unanswered pings after which a rival counts as gone. */
const triesMax = 3;

/** A rumor says that this process is suspected. */
export function claimedSuspect(g: Gossip, out: Effect[], { instance, incarnation }: Claim): void {
  if (instance === g.self.instance && incarnation >= g.incarnation) refute(g, out, incarnation);
}

/** A rumor says that a process with this id is dead, or left. */
export function claimedGone(g: Gossip, out: Effect[], { instance, incarnation }: Claim): void {
  if (incarnation < g.incarnation) return;
  if (instance === g.self.instance) {
    refute(g, out, incarnation);
    return;
  }
  switch (g.standing.kind) {
    case "member":
      takeOver(g, out, { instance, incarnation });
      return;
    case "contending":
    case "displaced":
      if (incarnation >= g.standing.rival.incarnation) takeOver(g, out, { instance, incarnation });
      return;
    case "leaving":
    case "gone":
      return;
  }
}

/** A rumor says that a process with this id is alive. */
export function claimedAlive(g: Gossip, out: Effect[], rival: Rival): void {
  const { info, incarnation } = rival;
  if (info.instance === g.self.instance || incarnation < g.incarnation) return;
  const { standing } = g;
  switch (standing.kind) {
    case "member":
      onRivalAlive(g, out, rival);
      return;
    case "contending":
      if (incarnation <= standing.rival.incarnation) return;
      if (info.instance === standing.rival.info.instance) g.standing = { ...standing, rival };
      else contend(g, out, rival, triesMax);
      return;
    case "displaced":
      if (incarnation <= standing.rival.incarnation) return;
      // rule ask-each-rival: the newly reported rival may be long dead
      if (info.instance !== standing.rival.info.instance) contend(g, out, rival, triesMax);
      else g.standing = { ...standing, rival };
      return;
    case "leaving":
    case "gone":
      return;
  }
}

/** Handles a ping from another process that has this member's id. */
export function onRivalPing(g: Gossip, out: Effect[], address: string): void {
  if (g.standing.kind === "member") reportConflict(g, out, address, "self");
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
export function onRivalAck(g: Gossip, out: Effect[], ack: Extract<Message, { readonly kind: "ack" }>): boolean {
  const { standing } = g;
  if (standing.kind !== "contending" || ack.sequence !== standing.sequence) return false;
  const { sender } = ack;
  const incarnation = Math.max(standing.rival.incarnation, sender.incarnation);
  const hasName = sender.incarnation > g.incarnation || (standing.wasDisplaced && sender.incarnation === g.incarnation);
  // The rival measured its uptime after the ping was sent and before the ack arrived. If both processes started within
  // that time, neither can tell which is older. In that case, if the rival already holds the name, it keeps the name.
  // rule holder-wins-ties
  const comparedMs = hasName ? standing.sentMs : g.nowMs;
  const upMs = comparedMs - g.startedMs;
  // rule elder-keeps-name
  const isOlder = upMs > ack.upMs || (upMs === ack.upMs && g.self.instance > sender.instance);
  const isYielded = ack.rumors.some((rumor) => rumor.kind === "alive" && rumor.info.instance === g.self.instance);
  // rule take-yielded-names
  const isHolder = isOlder || isYielded;
  reportConflict(g, out, sender.address, isHolder ? "self" : "other");
  if (isHolder) takeOver(g, out, { instance: sender.instance, incarnation });
  else g.standing = displacedBy(g, standing.rival);
  return true;
}

/** Runs the timers of a name conflict: pings the rival again, or takes over the name after the last try. */
export function contestName(g: Gossip, out: Effect[]): void {
  const { standing } = g;
  switch (standing.kind) {
    case "contending": {
      if (g.nowMs < standing.deadlineMs) return;
      const { rival, triesLeft } = standing;
      if (triesLeft > 0) contend(g, out, rival, triesLeft);
      else takeOver(g, out, { instance: rival.info.instance, incarnation: rival.incarnation });
      return;
    }
    case "displaced":
      if (g.nowMs >= standing.retryAtMs) contend(g, out, standing.rival, triesMax);
      return;
    case "member":
    case "leaving":
    case "gone":
      return;
  }
}

/** Broadcasts this member's current info with an incarnation higher than `above`. */
export function announceSelf(g: Gossip, out: Effect[], above: number): void {
  g.incarnation = above + 1;
  broadcast(g, out, { kind: "alive", info: g.self, incarnation: g.incarnation });
}

/** Answers a `who` message with this member's info. */
export function onWho(g: Gossip, out: Effect[], { address }: Sender): void {
  switch (g.standing.kind) {
    case "member": {
      const rumors = [{ kind: "alive", info: g.self, incarnation: g.incarnation }] as const;
      out.push({ kind: "send", to: address, message: { kind: "gossip", sender: senderOf(g), rumors } });
      return;
    }
    case "contending":
    case "displaced":
    case "leaving":
    case "gone":
      return;
  }
}

function refute(g: Gossip, out: Effect[], incarnation: number): void {
  switch (g.standing.kind) {
    case "member":
      worsenHealth(g, 1);
      // rule refute-suspicion
      announceSelf(g, out, incarnation);
      return;
    // The cluster knows another process under this name, with a higher incarnation, and would ignore a refutation.
    case "contending":
    case "displaced":
    case "leaving":
    case "gone":
      return;
  }
}

function onRivalAlive(g: Gossip, out: Effect[], rival: Rival): void {
  const { info, incarnation } = rival;
  const { overridden } = g;
  // rule answer-ends-takeover: a rival that raised its incarnation after the takeover is alive, even if unreachable
  const hasAnswered = overridden?.instance === info.instance && incarnation > overridden.incarnation;
  if (hasAnswered) {
    g.standing = displacedBy(g, rival);
    reportConflict(g, out, info.peerAddress, "other");
  } else if (info.peerAddress === g.self.peerAddress) {
    // Only one process can listen on an address, so the rival is gone.
    takeOver(g, out, { instance: info.instance, incarnation });
  } else {
    // rule ask-rival-first
    contend(g, out, rival, triesMax);
  }
}

function takeOver(
  g: Gossip,
  out: Effect[],
  { instance, incarnation }: { instance: string; incarnation: number },
): void {
  g.standing = { kind: "member" };
  announceSelf(g, out, incarnation);
  g.overridden = { instance, incarnation: g.incarnation };
}

function contend(g: Gossip, out: Effect[], rival: Rival, tries: number): void {
  const { standing } = g;
  const wasDisplaced = standing.kind === "displaced" || (standing.kind === "contending" && standing.wasDisplaced);
  const sequence = nextSequence(g);
  const sentMs = g.nowMs;
  const deadlineMs = sentMs + g.settings.probeTimeoutMs;
  g.standing = { kind: "contending", rival, sequence, triesLeft: tries - 1, wasDisplaced, sentMs, deadlineMs };
  out.push({
    kind: "send",
    to: rival.info.peerAddress,
    message: { kind: "ping", sender: senderOf(g), sequence, target: g.self.id, rumors: [] },
  });
}

function displacedBy(g: Gossip, rival: Rival): Gossip["standing"] {
  return { kind: "displaced", rival, retryAtMs: g.nowMs + g.settings.conflictIntervalMs };
}

function reportConflict(g: Gossip, out: Effect[], otherAddress: string, heldBy: Conflict["heldBy"]): void {
  // rule report-conflicts-rarely
  if (!shouldReport(g, "conflict", g.settings.conflictIntervalMs)) return;
  const { id, peerAddress } = g.self;
  out.push({ kind: "conflict", conflict: { id, ownAddress: peerAddress, otherAddress, heldBy } });
}
