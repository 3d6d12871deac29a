/**
 * The interface through which a test controls its nodes' hosts. `hosts.ts` creates them.
 * @module
 */

/** One machine, as its processes see it. */
export interface Host {
  readonly name: string;
  readonly ipv4: string;
  /** Absent for loopback hosts, which have only one address. */
  readonly ipv6?: string;
  /** Command and arguments that run a process there. */
  readonly wrapper: readonly string[];
}

/** One direction between two hosts, by their names. */
export interface Link {
  readonly from: string;
  readonly to: string;
}

/** Delay and loss of links, if the switch supports them. */
export interface LinkQuality {
  /** One-way delay in milliseconds. */
  readonly delayMs: number;
  /** A random extra delay, up to this much. */
  readonly jitterMs: number;
  /** The share of packets that are lost, 0 to 1. */
  readonly loss: number;
  /** A limited rate, shared by all the links of one call of `setNetwork`. */
  readonly bottleneck?: Bottleneck;
}

/** One direction of a slow line. */
export interface Bottleneck {
  readonly bitsPerSecond: number;
  /** A packet that would have to wait longer than this is dropped. */
  readonly queueMs: number;
}

/** The hosts of one test. */
export interface Hosts {
  /** A description of the kind of hosts. */
  readonly kind: string;
  add(name: string): Promise<Host>;
  /** Packets vanish on these links from now on. */
  cut(links: readonly Link[]): Promise<void>;
  /** Restores links that were cut. */
  heal(links: readonly Link[]): Promise<void>;
  /** @param links Limits the setting to these links. They keep it even if the default changes later. */
  setNetwork(quality: LinkQuality, links?: readonly Link[]): Promise<void>;
  close(): Promise<void>;
}

/** The name of the host on which the test itself runs. */
export const client = "client";

/** The links in both directions between every host of one side and every host of the other. */
export function between(one: readonly string[], other: readonly string[]): Link[] {
  return one.flatMap((a) =>
    other
      .filter((b) => b !== a)
      .flatMap((b) => [
        { from: a, to: b },
        { from: b, to: a },
      ]),
  );
}
