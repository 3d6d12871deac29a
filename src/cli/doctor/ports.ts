/**
 * Checks that the node's ports are free, by briefly listening on them.
 * @module
 */
import type * as net from "node:net";
import { writeHostPort } from "../../base/host-port.ts";
import { addressesOf, openServers, PortInUseError } from "../../http/listen.ts";
import type { ServedNodeOptions } from "../serve/serve.ts";
import { type Finding, problemOf } from "./finding.ts";

/** @returns `clientAddresses`: the IP addresses of `--listen`. */
export async function checkPorts(
  { listen, cluster }: ServedNodeOptions,
  { isRunning }: { readonly isRunning: boolean },
): Promise<{ findings: Finding[]; clientAddresses: readonly string[] }> {
  const findings: Finding[] = [];
  // Keep the API port open while trying the peer port, so that the check fails if they are the same port.
  const servers: net.Server[] = [];
  const tryPort = async (flag: string, address: ServedNodeOptions["listen"]) => {
    try {
      const opened = await openServers(address.host, address.port, (socket) => socket.destroy());
      servers.push(...opened.servers);
      findings.push({ check: "ports", status: "ok", message: `${writeHostPort(address)} (${flag}) is free` });
      return opened.addresses;
    } catch (error) {
      if (isRunning && error instanceof PortInUseError) {
        const message = `${writeHostPort(address)} (${flag}) is in use, as expected while the node runs`;
        findings.push({ check: "ports", status: "ok", message });
        return await addressesOf(address.host, address.port);
      }
      findings.push(problemOf("ports", error));
      return [address.host];
    }
  };
  const clientAddresses = await tryPort("--listen", listen);
  if (cluster !== undefined) await tryPort("--peer-listen", cluster.peerListen);
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return { findings, clientAddresses };
}
