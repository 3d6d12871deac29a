/**
 * Resolves the seeds as a node does, and sends each address one request. The response also shows the seed's clock.
 * @module
 */

import * as http from "node:http";
import * as https from "node:https";
import { present } from "../../base/assert.ts";
import { type HostPort, readHostPort, writeHostPort } from "../../base/host-port.ts";
import { errorMessageOf } from "../../base/thrown.ts";
import { NameNotFoundError, resolveHost } from "../../host/name-lookup.ts";
import { codeOf } from "../../host/system-errors.ts";
import type { TlsKeys } from "../../host/tls-files.ts";
import type { OtherClock } from "./clock.ts";
import type { Finding } from "./finding.ts";

const answerMaxMs = 3_000;
/** Maximum number of addresses tried for one name. */
const addressesMax = 16;
const check = "seeds";

interface Probe {
  readonly finding: Finding;
  readonly clock?: OtherClock;
}

/** @param keys TLS keys of the peer port. Undefined if nodes connect without TLS. */
export async function checkSeeds(
  seeds: readonly string[],
  keys: TlsKeys | undefined,
): Promise<{ findings: Finding[]; clocks: OtherClock[] }> {
  const results = await Promise.all(seeds.map((seed) => probeSeed(seed, keys)));
  // One seed is enough to find the cluster, so unresolved names are a problem only if no seed resolves.
  const status = results.every((result) => result instanceof NameNotFoundError) ? "problem" : "warning";
  const probes = results.flatMap((result, i): Probe[] => {
    if (!(result instanceof NameNotFoundError)) return result;
    const hint =
      result.code === "ENOTFOUND"
        ? "Correct the name, or add it to DNS. Some platforms add the name only when the first node is running"
        : "Check the name servers in /etc/resolv.conf";
    return [{ finding: { check, status, message: `Cannot resolve the seed ${seeds[i]}: ${result.message}`, hint } }];
  });
  return { findings: probes.map(({ finding }) => finding), clocks: probes.flatMap(({ clock }) => clock ?? []) };
}

async function probeSeed(seed: string, keys: TlsKeys | undefined): Promise<Probe[] | NameNotFoundError> {
  const { host, port } = present(readHostPort(seed), "a validated seed can't be parsed");
  try {
    const addresses = (await resolveHost(host)).slice(0, addressesMax);
    const nameOf = (address: string) => (address === host ? seed : `${seed} (${address})`);
    return await Promise.all(addresses.map((address) => probe(nameOf(address), { host: address, port }, keys)));
  } catch (error) {
    if (error instanceof NameNotFoundError) return error;
    throw error;
  }
}

async function probe(name: string, address: HostPort, keys: TlsKeys | undefined): Promise<Probe> {
  const sentMs = Date.now();
  try {
    const { statusCode, headers } = await request(address, keys);
    const finding = checkStatus(name, statusCode);
    const theirMs = Date.parse(headers.date ?? "");
    if (Number.isNaN(theirMs)) return { finding };
    // The Date header is truncated to seconds, and was written at some point during the request. So it gives only a
    // range for the clock difference. Take the value in that range closest to 0.
    const aheadMs = Math.max(theirMs - Date.now(), 0) - Math.max(sentMs - theirMs - 1_000, 0);
    return { finding, clock: { name, aheadMs } };
  } catch (error) {
    if (codeOf(error) === "ECONNREFUSED") {
      const message = `Nothing listens at ${name} yet`;
      return {
        finding: {
          check,
          status: "unknown",
          message,
          hint: "That is normal if the node at this address has not started yet",
        },
      };
    }
    const message = `Cannot reach ${name}: ${errorMessageOf(error)}`;
    const hint = `Open port ${address.port} between the nodes. If any node has a peer certificate, all nodes need one from the same authority`;
    return { finding: { check, status: "warning", message, hint } };
  }
}

function checkStatus(name: string, statusCode: number | undefined): Finding {
  if (statusCode === 404) return { check, status: "ok", message: `${name} answers` };
  const message = `${name} answers with status ${statusCode}: it is not a peer port, or it rejects this node`;
  const hint =
    "Use the seed's --peer-listen port, not its --listen port. If the seed has --peer-ca, give this node a certificate";
  return { check, status: "warning", message, hint };
}

/** Requests `/healthz`, which only an API port serves: a peer port answers 404. */
function request(address: HostPort, keys: TlsKeys | undefined): Promise<http.IncomingMessage> {
  return new Promise((resolve, reject) => {
    const url = `//${writeHostPort(address)}/healthz`;
    // A node is identified by the id in its certificate, not by its host name.
    const tls = { ...keys, checkServerIdentity: () => undefined };
    const sent = keys
      ? https.get(`https:${url}`, { agent: new https.Agent(tls) })
      : http.get(`http:${url}`, { agent: new http.Agent() });
    const timer = setTimeout(() => reject(new Error(`no answer within ${answerMaxMs / 1000} s`)), answerMaxMs);
    sent.on("error", reject).once("close", () => clearTimeout(timer));
    sent.once("response", (response) => resolve(response.resume()));
  });
}
