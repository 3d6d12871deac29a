/**
 * The stage that reads the push keys, and creates the sender's HTTP client. `tailrace doctor` runs it too.
 * @module
 */
import { present } from "../base/assert.ts";
import { readHostPort } from "../base/host-port.ts";
import { type IpRange, ipRangesHint, readIpRange } from "../base/ip-address.ts";
import { decodeText } from "../base/text-file.ts";
import type { Host } from "../host/host.ts";
import { diskFailure } from "../host/system-errors.ts";
import type { Member } from "../model/member.ts";
import type { NodePorts } from "../push/outbound/destinations.ts";
import { hostOf } from "../push/outbound/endpoint.ts";
import { readPushKeys } from "../push/outbound/keys.ts";
import { GuardedOutbound } from "../push/outbound/outbound.ts";
import type { Outbound, PushKeys } from "../push/types.ts";
import type { PushOptions } from "./options.ts";
import { StartError } from "./start-checks.ts";

export interface NodePush {
  readonly keys: PushKeys;
  readonly outbound: Outbound;
  /** Tells the guard where the nodes listen. Until then, no URL passes it. */
  protect(listeners: Listeners): void;
}

interface Listeners {
  /** The ports that this node listens on. */
  readonly ports: readonly number[];
  readonly members: () => readonly Member[];
}

const keyFileMaxBytes = 16 << 10;
const cannotRead = "Cannot read the push key file";
const keyHint = 'Put one key on each line. "openssl rand -base64 32" prints a new key; all nodes need the same file';

/** @throws {StartError} */
export async function openPush(
  { keyFile, allow = [] }: PushOptions,
  host: Host,
  nodeId = (): string => "",
): Promise<NodePush> {
  const keys = await readKeyFile(keyFile, host);
  let listeners: Listeners | undefined;
  const outbound = new GuardedOutbound({
    clock: host.clock,
    sockets: host.network,
    allowed: allowedRanges(allow),
    nodeId,
    resolve: host.network.resolveUntrusted,
    nodes: () => nodePorts(present(listeners, "the ports open before the first push"), host),
  });
  const protect = (opened: Listeners) => {
    listeners = opened;
  };
  return { keys, outbound, protect };
}

async function readKeyFile(file: string, host: Host): Promise<PushKeys> {
  const bytes = await host.readFile(file, keyFileMaxBytes + 1).catch((error: unknown) => {
    // The key itself may have been given as the path, and must not be logged.
    const isKey = /^[\w+/-]{32,}=+$|^[\da-f]{32,}$/i.test(file);
    throw new StartError(
      isKey ? "--push-key takes the path of a file, not the key" : diskFailure(cannotRead, file, error).message,
      'Give the path of a file that the node may read. "openssl rand -base64 32 > push.key" creates one',
    );
  });
  try {
    if (bytes.length > keyFileMaxBytes) throw new RangeError(`it is over the limit of ${keyFileMaxBytes} bytes`);
    return readPushKeys(decodeText(bytes), host.random);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw new StartError(`Cannot use the push key file ${file}: ${error.message}`, keyHint);
  }
}

function allowedRanges(allow: readonly string[]): IpRange[] {
  try {
    return allow.map(readIpRange);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw new StartError(`Cannot use push.allow: ${error.message}`, ipRangesHint);
  }
}

function nodePorts(listeners: Listeners, { network }: Host): NodePorts {
  const hosts = network.addresses().map(({ address }) => address);
  const ports = [...listeners.ports];
  for (const { peerAddress, apiUrl } of listeners.members()) {
    const url = URL.canParse(apiUrl) ? new URL(apiUrl) : undefined;
    // A URL without a port is that of a proxy, which may serve the users' functions too.
    const api = url?.port ? { host: hostOf(url), port: Number(url.port) } : undefined;
    for (const listener of [readHostPort(peerAddress), api]) {
      if (listener === undefined) continue;
      hosts.push(listener.host);
      ports.push(listener.port);
    }
  }
  return { hosts, ports };
}
