/**
 * Separate hosts for the nodes of a test. They are network namespaces on a switch if the machine allows it (Linux,
 * root, iproute2). Otherwise they are loopback addresses, whose links can't be cut.
 * - All hosts, and the test itself as the host `client`, have an IPv4 and an IPv6 address in a private network.
 * - A cut link is silent, like a pulled cable: packets vanish, and no host is notified.
 * See `host.ts` for the interface, `namespaces.ts` for the namespaces, and `tap-switch.ts` for delay and loss.
 * @module
 */
import * as fs from "node:fs";
import type { Host, Hosts } from "./host.ts";
import { Namespaces, whyNoNamespaces } from "./namespaces.ts";

const isLoopbackWanted = process.env["TAILRACE_TEST_HOSTS"] === "loopback";
const reason = isLoopbackWanted ? "TAILRACE_TEST_HOSTS=loopback" : whyNoNamespaces();

/** Why links can't be cut on this machine. Undefined if they can. */
export const whyNoCuts: string | undefined =
  reason === undefined ? undefined : `links can't be cut here, nodes are on loopback addresses: ${reason}`;

const noTap = "there is no /dev/net/tun";

/** Why links can't be slow or lossy on this machine. Undefined if they can. */
export const whyNoSlowLinks: string | undefined = whyNoCuts ?? (fs.existsSync("/dev/net/tun") ? undefined : noTap);

console.log(`# hosts: ${whyNoCuts ?? "network namespaces"}`);

/** The address family for tests that don't care: IPv6 if the hosts have it, so that both families are covered. */
export const otherFamily = whyNoCuts === undefined ? 6 : 4;

/** Creates a network for hosts. With `switched`, links can have delay and loss. */
export async function makeHosts(options: { readonly switched?: boolean } = {}): Promise<Hosts> {
  return whyNoCuts === undefined ? await Namespaces.make(options.switched ?? false) : new LoopbackHosts();
}

/** A `network` for `startCluster` whose links can be cut. */
export const separateHosts = (): Promise<Hosts> => makeHosts();

/** A `network` for `startCluster` whose links can also have delay and loss. */
export const switchedHosts = (): Promise<Hosts> => makeHosts({ switched: true });

class LoopbackHosts implements Hosts {
  readonly kind = "loopback addresses";
  #count = 0;

  async add(name: string): Promise<Host> {
    this.#count++;
    // Each process has its own block of addresses, so that concurrent runs don't compete for ports.
    const block = `${1 + ((process.pid >> 8) % 254)}.${process.pid & 255}`;
    return { name, ipv4: `127.${block}.${this.#count}`, wrapper: [] };
  }

  cut(): Promise<void> {
    throw new Error("links between loopback addresses can't be cut: the test should have skipped");
  }

  heal(): Promise<void> {
    return this.cut();
  }

  setNetwork(): Promise<void> {
    throw new Error("links between loopback addresses have no delay: the test should have skipped");
  }

  async close(): Promise<void> {}
}
