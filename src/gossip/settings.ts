/**
 * Timings and limits of gossip. There are two presets: `lan` for members a few milliseconds apart, `wan` for several
 * regions.
 * @module
 */

export interface GossipSettings {
  /** One member is probed per interval (SWIM 3.1: the protocol period). */
  readonly probeIntervalMs: number;
  /** Time without an ack after which the target is probed through other members. */
  readonly probeTimeoutMs: number;
  /** Number of members that are asked to probe indirectly (SWIM 3.1: k). */
  readonly indirectProbes: number;
  /**
   * The minimum suspicion timeout is `suspicionMult` × log10(members) × the probe interval (Lifeguard, LHA-Suspicion:
   * alpha).
   */
  readonly suspicionMult: number;
  /**
   * Maximum suspicion timeout as a multiple of the minimum (Lifeguard, LHA-Suspicion: beta). With 1, confirmations have
   * no effect.
   */
  readonly suspicionMaxMult: number;
  /** Confirmations that reduce the suspicion timeout to its minimum (Lifeguard, LHA-Suspicion: K). */
  readonly suspicionConfirmations: number;
  /** Maximum local health score (Lifeguard, LHA-Probe: S). 0 disables local health. */
  readonly healthMax: number;
  /** Whether pings to a suspected member include the suspicion (Lifeguard, Buddy System). */
  readonly tellsSuspects: boolean;
  /**
   * If a timer fires at least this late, the process is assumed to have been paused. `Infinity` disables the detection.
   */
  readonly pauseMs: number;
  /** Interval between gossip messages while rumors are queued. */
  readonly gossipIntervalMs: number;
  /** Number of members that get a gossip message in each interval. */
  readonly gossipFanout: number;
  /** Each member sends a rumor `retransmitMult` × log10(members) times (SWIM 4.1: lambda). */
  readonly retransmitMult: number;
  /** Average interval between syncs. In a sync, this member exchanges member lists with a random other member. */
  readonly syncIntervalMs: number;
  /** How long a sync waits for its next message. Also the average delay between attempts to join. */
  readonly syncTimeoutMs: number;
  /** Interval between attempts to contact dead members. A member may skip an interval (see `contact.ts`). */
  readonly contactIntervalMs: number;
  /** How long members that died or left are remembered. */
  readonly tombstoneMs: number;
  /** Minimum interval between reports that another process uses this member's id, and between attempts to regain it. */
  readonly conflictIntervalMs: number;
  /** Maximum duration of a graceful leave. */
  readonly leaveMs: number;
  /** Maximum size of a probe or gossip message. */
  readonly packetMaxBytes: number;
  /** Maximum size of a sync message. */
  readonly pageMaxBytes: number;
  /** Maximum number of live members, excluding this one. */
  readonly membersMax: number;
  /** Maximum number of tombstones. The oldest are dropped first. */
  readonly tombstonesMax: number;
  /** Maximum number of queued rumors. Those that were sent most often are dropped first. */
  readonly broadcastsMax: number;
  /** Maximum number of concurrent probes on behalf of other members. */
  readonly relaysMax: number;
  /** Maximum total size of a member's id, addresses, tags and cluster name. */
  readonly tagsMaxBytes: number;
  /** Maximum number of seed addresses. */
  readonly seedsMax: number;
}

const limits = {
  packetMaxBytes: 2_400,
  pageMaxBytes: 32 << 10,
  membersMax: 2_000,
  tombstonesMax: 2_000,
  broadcastsMax: 4_096,
  relaysMax: 256,
  tagsMaxBytes: 512,
  seedsMax: 256,
};

const lan: GossipSettings = {
  ...limits,
  probeIntervalMs: 1_000,
  probeTimeoutMs: 500,
  indirectProbes: 3,
  suspicionMult: 4,
  suspicionMaxMult: 6,
  suspicionConfirmations: 3,
  healthMax: 8,
  tellsSuspects: true,
  pauseMs: 500,
  gossipIntervalMs: 200,
  gossipFanout: 3,
  retransmitMult: 4,
  syncIntervalMs: 30_000,
  syncTimeoutMs: 2_000,
  contactIntervalMs: 5_000,
  tombstoneMs: 86_400_000,
  conflictIntervalMs: 60_000,
  leaveMs: 5_000,
};

const wan: GossipSettings = {
  ...lan,
  probeIntervalMs: 5_000,
  probeTimeoutMs: 3_000,
  suspicionMult: 6,
  pauseMs: 3_000,
  gossipIntervalMs: 500,
  gossipFanout: 4,
  syncIntervalMs: 60_000,
  syncTimeoutMs: 8_000,
  contactIntervalMs: 15_000,
  leaveMs: 15_000,
};

export const presets = { lan, wan } as const;

/** Returns a preset with the given changes. @throws {RangeError} if a value is invalid. */
export function gossipSettings(preset: keyof typeof presets, changes: Partial<GossipSettings> = {}): GossipSettings {
  const settings = { ...presets[preset], ...changes };
  const { probeTimeoutMs, probeIntervalMs, packetMaxBytes, pageMaxBytes, tagsMaxBytes } = settings;
  if (!(probeTimeoutMs > 0 && probeTimeoutMs < probeIntervalMs)) {
    throw new RangeError(`probeTimeoutMs must be above 0 and below probeIntervalMs (${probeIntervalMs})`);
  }
  // A message must have space for its header (sender, target, page bounds) and one member, or no rumor could spread.
  const minBytes = 4 * tagsMaxBytes + 256;
  if (Math.min(packetMaxBytes, pageMaxBytes) < minBytes) {
    throw new RangeError(
      `packetMaxBytes and pageMaxBytes must be at least ${minBytes} when tagsMaxBytes is ${tagsMaxBytes}`,
    );
  }
  if (settings.suspicionMaxMult < 1) throw new RangeError("suspicionMaxMult must be at least 1");
  return settings;
}
