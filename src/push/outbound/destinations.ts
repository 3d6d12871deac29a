/**
 * Resolves the host of an endpoint, and passes each of its addresses through the guard.
 * @module
 */
import { setNewest } from "../../base/bounded-map.ts";
import { type IpRange, readIpAddress, readIpRange } from "../../base/ip-address.ts";
import { plainAddress } from "../../base/plain-address.ts";
import type { Clock } from "../../host/clock.ts";
import { type EndpointUrl, ForbiddenRequestError } from "./endpoint.ts";
import { type GuardRules, judgeAddress, type Verdict } from "./guard.ts";

export interface DestinationOptions {
  readonly clock: Clock;
  readonly allowed: readonly IpRange[];
  /** Returns the IP addresses of a name, within a time limit of its own. The message of its error is shown to users. */
  readonly resolve: (name: string) => Promise<readonly string[]>;
  readonly nodes: () => NodePorts;
  /** This node, for errors: each node has its own `allowed`. */
  readonly nodeId: () => string;
}

/** Each of these ports counts as a node's on each of these hosts, and on loopback: a node may listen on a wildcard. */
export interface NodePorts {
  /** Names and IP addresses. */
  readonly hosts: readonly string[];
  readonly ports: readonly number[];
}

interface Lookup {
  readonly addresses: Promise<readonly string[]>;
  /** Infinite while the lookup runs. */
  expiresMs: number;
}

const lookupKeepMs = 10_000;
/** More than the number of subscriptions. */
const lookupsMax = 2_048;

const loopback = ["127.0.0.0/8", "::1"].map(readIpRange);

export class Destinations {
  readonly #options: DestinationOptions;
  /** By origin. */
  readonly #lookups = new Map<string, Lookup>();

  constructor(options: DestinationOptions) {
    this.#options = options;
  }

  /**
   * The checked addresses of an endpoint. Concurrent calls for one origin share a lookup, and a failure is not cached.
   * @throws {ForbiddenRequestError} The guard has rejected an address. Other errors are those of the resolver.
   */
  addressesOf(endpoint: EndpointUrl): Promise<readonly string[]> {
    const { clock } = this.#options;
    const { origin } = endpoint.url;
    const known = this.#lookups.get(origin);
    if (known !== undefined && clock.monotonicMs() < known.expiresMs) return known.addresses;
    const lookup = { addresses: this.#lookUp(endpoint), expiresMs: Number.POSITIVE_INFINITY };
    setNewest(this.#lookups, origin, lookup, lookupsMax);
    const keepFor = (keepMs: number) => () => {
      lookup.expiresMs = clock.monotonicMs() + keepMs;
    };
    lookup.addresses.then(keepFor(lookupKeepMs), keepFor(0));
    return lookup.addresses;
  }

  async #lookUp(endpoint: EndpointUrl): Promise<readonly string[]> {
    const { allowed, nodeId } = this.#options;
    const { host, port, isTls } = endpoint;
    // No address can pass, so the name need not exist yet.
    if (!isTls && allowed.length === 0 && !isLocalhost(host) && readIpAddress(host) === undefined) {
      throw rejection("withoutTls", endpoint, host, nodeId());
    }
    const [addresses, nodes] = await Promise.all([this.#resolve(host), this.#nodesOn(port)]);
    const judged = addresses.map((address) => ({ address, verdict: judge(address, { allowed, nodes, isTls }) }));
    const passed = judged.filter(({ verdict }) => verdict === "passed").map(({ address }) => address);
    // No name server chooses the addresses of localhost, so the operator may allow just one of them.
    if (isLocalhost(host) && passed.length > 0) return passed;
    for (const { address, verdict } of judged)
      if (verdict !== "passed") throw rejection(verdict, endpoint, address, nodeId());
    return passed;
  }

  async #resolve(host: string): Promise<readonly string[]> {
    if (readIpAddress(withoutZone(host)) !== undefined) return [host];
    // Many /etc/hosts list only one of these, and a local server may listen on the other.
    return isLocalhost(host) ? ["127.0.0.1", "::1"] : await this.#options.resolve(host);
  }

  async #nodesOn(port: number): Promise<readonly IpRange[]> {
    const { hosts, ports } = this.#options.nodes();
    if (!ports.includes(port)) return [];
    // The name of a stopped node may have no address.
    const found = await Promise.all([...new Set(hosts)].map((host) => this.#resolve(host).catch(() => [])));
    return [...loopback, ...found.flat().map((address) => readIpRange(plainAddress(address)))];
  }
}

function isLocalhost(host: string): boolean {
  return /(^|\.)localhost\.?$/.test(host);
}

function withoutZone(address: string): string {
  return address.replace(/%.*/, "");
}

function judge(address: string, rules: GuardRules): Verdict {
  const bytes = readIpAddress(withoutZone(address));
  return bytes === undefined ? "notUnicast" : judgeAddress(bytes, rules);
}

function rejection(
  verdict: Exclude<Verdict, "passed">,
  { host, port }: EndpointUrl,
  address: string,
  nodeId: string,
): ForbiddenRequestError {
  const allowed = `the --push-allow of node "${nodeId}"`;
  // With the address, a subscriber could map the private network through the node's name servers.
  const subject = host === address ? host : `an address of ${host}`;
  const never = (what: string) =>
    new ForbiddenRequestError(`${subject} is ${what}, which not even --push-allow permits`, "Use another URL");
  switch (verdict) {
    case "private":
      return new ForbiddenRequestError(
        `${subject} is not public, and is not in ${allowed}`,
        'Use a public address, or have the operator add this one to --push-allow. On your own machine, run "tailrace dev --push"',
      );
    case "withoutTls":
      return new ForbiddenRequestError(
        `${subject} is not in ${allowed}, which plain HTTP requires`,
        "Use https://, or have the operator add the address to --push-allow",
      );
    case "linkLocal":
      return never("link-local");
    case "metadata":
      return never("a cloud's metadata service");
    case "notUnicast":
      return never("not the address of one host");
    case "node":
      return never(`a node of this cluster on port ${port}`);
  }
}
