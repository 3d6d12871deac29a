/**
 * Resolves host names without the runtime's own lookup. On Bun, that lookup runs on the threads that write and sync
 * files, so an unresponsive name server would stall appends.
 * - Like the C library, this module reads /etc/hosts first, then queries the name servers with the search domains of
 *   /etc/resolv.conf.
 * - A name that neither source resolves may still resolve in another way (mDNS, the machine's own name). Such names are
 *   passed to the runtime's lookup, one at a time.
 * @module
 */

import * as dns from "node:dns/promises";
import * as fs from "node:fs/promises";
import * as net from "node:net";
import { errorCodeOf } from "../base/thrown.ts";

/** Where names are looked up. */
export interface NameSources {
  /** Contents of /etc/hosts. */
  readonly hosts: string;
  /** Contents of /etc/resolv.conf. */
  readonly resolvConf: string;
  /** Queries the name servers for a fully qualified name. @throws {NameNotFoundError} */
  query(name: string): Promise<readonly string[]>;
  /**
   * Uses the runtime's lookup. Throws or returns no addresses if the lookup fails, or if another lookup is still
   * running.
   */
  ask(host: string): Promise<readonly string[]>;
}

/** A host name could not be resolved. */
export class NameNotFoundError extends Error {
  override readonly name = "NameNotFoundError";
  /** As in the C library: the name doesn't exist, or no name server responded. */
  readonly code: "ENOTFOUND" | "EAI_AGAIN";

  constructor(host: string, code: "ENOTFOUND" | "EAI_AGAIN") {
    super(code === "ENOTFOUND" ? `the host name ${host} has no address` : `no name server answered for ${host}`);
    this.code = code;
  }
}

/** After this time the query is retried, or goes to the next name server. */
const queryTimeoutMs = 1_000;
const queryTries = 2;
/** Total timeout for a name, however many servers there are. */
const queryMaxMs = 5_000;

/** All IPv4 and IPv6 addresses of a host. An IP address resolves to itself. @throws {NameNotFoundError} */
export function resolveHost(host: string): Promise<readonly string[]> {
  return resolveWith(host, askRuntime);
}

/**
 * `resolveHost` for names that users choose. Their name servers may be slow on purpose, so the runtime is never asked.
 * @throws {NameNotFoundError}
 */
export function resolveHostWithoutRuntime(host: string): Promise<readonly string[]> {
  return resolveWith(host, async () => []);
}

async function resolveWith(host: string, ask: NameSources["ask"]): Promise<readonly string[]> {
  if (net.isIP(withoutZone(host)) !== 0) return [host];
  const [hosts, resolvConf] = await Promise.all([readText("/etc/hosts"), readText("/etc/resolv.conf")]);
  return await findAddresses(host, { hosts, resolvConf, query, ask });
}

/** `resolveHost` as the `lookup` option of a socket. */
export const lookupToConnect: net.LookupFunction = (host, { all, family }, callback) => {
  resolveHost(host).then(
    (addresses) => {
      const found = addresses.map((address) => ({ address, family: net.isIP(withoutZone(address)) }));
      const wanted = family === 4 || family === 6 ? found.filter((one) => one.family === family) : found;
      const [first] = wanted;
      if (!first) callback(new NameNotFoundError(host, "ENOTFOUND"), "");
      else if (all) callback(null, wanted);
      else callback(null, first.address, first.family);
    },
    (error: NodeJS.ErrnoException) => callback(error, ""),
  );
};

/** See `resolveHost`. @throws {NameNotFoundError} */
export async function findAddresses(host: string, sources: NameSources): Promise<readonly string[]> {
  const name = host.toLowerCase();
  const known = addressesIn(sources.hosts, name.replace(/\.$/, ""));
  if (known.length > 0) return known;
  if (/(^|\.)localhost\.?$/.test(name)) return ["127.0.0.1", "::1"];
  let failure = new NameNotFoundError(host, "ENOTFOUND");
  for (const candidate of fullNames(name, sources.resolvConf)) {
    try {
      return await sources.query(candidate);
    } catch (error) {
      if (!(error instanceof NameNotFoundError)) throw error;
      if (error.code === "ENOTFOUND") continue;
      failure = new NameNotFoundError(host, error.code);
      // The servers would not respond for the next candidate either.
      break;
    }
  }
  const found = await sources.ask(host).catch(() => []);
  if (found.length === 0) throw failure;
  return found;
}

/** The addresses listed for a name in `hosts`, the contents of /etc/hosts. */
function addressesIn(hosts: string, name: string): string[] {
  const lines = hosts.split("\n").map((line) => line.replace(/#.*/, "").trim().split(/\s+/));
  const found = lines.filter(([, ...names]) => names.some((one) => one.toLowerCase() === name));
  return [...new Set(found.flatMap(([address = ""]) => (net.isIP(withoutZone(address)) === 0 ? [] : [address])))];
}

/** The full names to look up, in the order of resolv.conf(5). */
function fullNames(name: string, resolvConf: string): string[] {
  if (name.endsWith(".")) return [name.slice(0, -1)];
  let domains: string[] = [];
  let dotsMin = 1;
  for (const line of resolvConf.split("\n")) {
    const [keyword, ...values] = line.trim().split(/\s+/);
    if (keyword === "search" || keyword === "domain") domains = values;
    if (keyword !== "options") continue;
    for (const value of values) dotsMin = Number(/^ndots:(\d+)$/.exec(value)?.[1] ?? dotsMin);
  }
  const searched = domains.filter((domain) => domain !== ".").map((domain) => `${name}.${domain.replace(/\.$/, "")}`);
  return name.split(".").length > dotsMin ? [name, ...searched] : [...searched, name];
}

async function query(name: string): Promise<readonly string[]> {
  // Create a resolver for each query, so that changes to the configured name servers are picked up.
  const resolver = new dns.Resolver({ timeout: queryTimeoutMs, tries: queryTries });
  const timer = setTimeout(() => resolver.cancel(), queryMaxMs);
  try {
    const answers = await Promise.allSettled([resolver.resolve4(name), resolver.resolve6(name)]);
    const found = answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : []));
    if (found.length > 0) return found;
    const isNone = answers.every((answer) => answer.status === "fulfilled" || isNoName(answer.reason));
    throw new NameNotFoundError(name, isNone ? "ENOTFOUND" : "EAI_AGAIN");
  } finally {
    clearTimeout(timer);
  }
}

/** Whether a name server answered that there is no such name, or no address of that family. */
function isNoName(error: unknown): boolean {
  return ["ENOTFOUND", "ENODATA"].includes(errorCodeOf(error));
}

let isRuntimeBusy = false;

/** An unanswered lookup blocks a thread for many seconds, so only one runs at a time. */
async function askRuntime(host: string): Promise<readonly string[]> {
  if (isRuntimeBusy) return [];
  isRuntimeBusy = true;
  const asked = dns.lookup(host, { all: true }).finally(() => {
    isRuntimeBusy = false;
  });
  let timer: ReturnType<typeof setTimeout> | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new NameNotFoundError(host, "EAI_AGAIN")), queryTimeoutMs);
  });
  try {
    const found = await Promise.race([asked, late]);
    return [...new Set(found.map(({ address }) => address))];
  } finally {
    clearTimeout(timer);
  }
}

async function readText(path: string): Promise<string> {
  return await fs.readFile(path, "utf8").catch(() => "");
}

/** An IPv6 address may name its interface: `fe80::1%eth0`. */
function withoutZone(address: string): string {
  return address.replace(/%.*/, "");
}
