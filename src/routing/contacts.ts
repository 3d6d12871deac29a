/**
 * Finds the nodes that this node can't reach directly. Gossip doesn't tell: it probes through third nodes too.
 * A node is pinged each second while readers depend on it, for any number of streams. The other nodes get occasional
 * pings, so that a broken link is known before the first read.
 * @module
 */
import { every } from "../base/every.ts";
import type { Clock, Timer } from "../host/clock.ts";

/** A node counts as stale after this long without contact with a leader. An election takes less. */
export const staleAfterMs = 5_000;
const pingIntervalMs = 1_000;
const scanIntervalMs = 5_000;
/** The pings of a node end this long after the last question about it. */
const pingForMs = 60_000;
/** A single ping may also fail because this process has stalled. */
const failuresMin = 2;

export interface ContactsOptions {
  readonly clock: Clock;
  /** Resolves within a few seconds, with whether the node has responded. */
  readonly ping: (node: string) => Promise<boolean>;
  /** The other nodes that gossip takes to be alive. */
  readonly alive: () => readonly string[];
  /** Called when a silent node responds again. */
  readonly regained: (node: string) => void;
}

interface Contact {
  askedAtMs: number;
  heardAtMs: number;
  failures: number;
  timer?: Timer;
}

export class Contacts {
  readonly #options: ContactsOptions;
  readonly #contacts = new Map<string, Contact>();
  #aliveAtScan: readonly string[] | undefined;
  readonly #scanTimer: Timer;
  #isStopped = false;

  constructor(options: ContactsOptions) {
    this.#options = options;
    this.#scanTimer = every(options.clock, scanIntervalMs, () => this.#scan());
  }

  /** Whether a node has not responded for `staleAfterMs`. The first call starts the frequent pings. */
  isSilent(node: string): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    let contact = this.#contacts.get(node);
    if (contact === undefined) {
      const isDown = this.#aliveAtScan?.includes(node) === false && !this.#options.alive().includes(node);
      contact = isDown
        ? { askedAtMs: nowMs, heardAtMs: nowMs - staleAfterMs, failures: failuresMin }
        : { askedAtMs: nowMs, heardAtMs: nowMs, failures: 0 };
      this.#startPings(node, contact);
    }
    contact.askedAtMs = nowMs;
    return isSilentAt(contact, nowMs);
  }

  silentNodes(): string[] {
    const nowMs = this.#options.clock.monotonicMs();
    return [...this.#contacts].flatMap(([node, contact]) => (isSilentAt(contact, nowMs) ? node : []));
  }

  /** Any response counts, because pings may time out on a saturated link. */
  heard(node: string): void {
    const contact = this.#contacts.get(node);
    if (contact === undefined) return;
    const nowMs = this.#options.clock.monotonicMs();
    if (isSilentAt(contact, nowMs)) this.#options.regained(node);
    contact.heardAtMs = nowMs;
    contact.failures = 0;
  }

  stop(): void {
    this.#isStopped = true;
    this.#scanTimer.cancel();
    for (const { timer } of this.#contacts.values()) timer?.cancel();
  }

  #scan(): void {
    this.#aliveAtScan = this.#options.alive();
    for (const node of this.#aliveAtScan) if (!this.#contacts.has(node)) void this.#pingOnce(node);
  }

  async #pingOnce(node: string): Promise<void> {
    const { clock, ping } = this.#options;
    const heardAtMs = clock.monotonicMs();
    if ((await ping(node).catch(() => false)) || this.#contacts.has(node)) return;
    this.#startPings(node, { askedAtMs: Number.NEGATIVE_INFINITY, heardAtMs, failures: 1 });
  }

  #startPings(node: string, contact: Contact): void {
    const { clock, ping, alive } = this.#options;
    const isWanted = () =>
      (contact.failures > 0 && alive().includes(node)) || clock.monotonicMs() < contact.askedAtMs + pingForMs;
    if (this.#isStopped || !isWanted()) return;
    this.#contacts.set(node, contact);
    contact.timer = every(clock, pingIntervalMs, async () => {
      if (await ping(node).catch(() => false)) this.heard(node);
      else contact.failures += 1;
      if (isWanted()) return;
      contact.timer?.cancel();
      this.#contacts.delete(node);
    });
  }
}

function isSilentAt({ failures, heardAtMs }: Contact, nowMs: number): boolean {
  return failures >= failuresMin && nowMs - heardAtMs >= staleAfterMs;
}
