/**
 * Finds the nodes that this node can't reach directly. Gossip doesn't tell: it probes through third nodes too.
 * A node is pinged only while readers depend on it, and at the same rate for any number of streams.
 * @module
 */
import type { Clock, Timer } from "../host/clock.ts";

/** A node counts as stale after this long without contact with a leader. An election takes less. */
export const staleAfterMs = 5_000;
const pingIntervalMs = 1_000;
/** The pings of a node end this long after the last question about it. */
const pingForMs = 60_000;
/** A single ping may also fail because this process has stalled. */
const failuresMin = 2;

export interface ContactsOptions {
  readonly clock: Clock;
  /** Resolves within a few seconds, with whether the node has responded. */
  readonly ping: (node: string) => Promise<boolean>;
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
  #isStopped = false;

  constructor(options: ContactsOptions) {
    this.#options = options;
  }

  /** Whether a node has not responded for `staleAfterMs`. The first call starts the pings. */
  isSilent(node: string): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    const contact = this.#contacts.get(node);
    if (contact === undefined) {
      this.#pingLater(node, { askedAtMs: nowMs, heardAtMs: nowMs, failures: 0 });
      return false;
    }
    contact.askedAtMs = nowMs;
    return isSilentAt(contact, nowMs);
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
    for (const { timer } of this.#contacts.values()) timer?.cancel();
  }

  #pingLater(node: string, contact: Contact): void {
    const { clock, ping } = this.#options;
    if (this.#isStopped || clock.monotonicMs() >= contact.askedAtMs + pingForMs) {
      this.#contacts.delete(node);
      return;
    }
    this.#contacts.set(node, contact);
    contact.timer = clock.after(pingIntervalMs, async () => {
      if (await ping(node).catch(() => false)) this.heard(node);
      else contact.failures += 1;
      this.#pingLater(node, contact);
    });
  }
}

function isSilentAt({ failures, heardAtMs }: Contact, nowMs: number): boolean {
  return failures >= failuresMin && nowMs - heardAtMs >= staleAfterMs;
}
