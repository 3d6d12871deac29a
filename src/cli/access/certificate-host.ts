import * as net from "node:net";
import { domainToASCII } from "node:url";
import type { Host } from "../../certs/authority.ts";

/** The DNS name or IP address that a text means, as certificates spell it. Undefined: it is neither. */
export function readHost(text: string): Host | undefined {
  const address = text.replace(/^\[(.*)\]$/, "$1");
  // An address with a zone is only known on one machine.
  if (net.isIP(address) !== 0) return address.includes("%") ? undefined : { type: "ip", value: address };
  const name = domainToASCII(text).toLowerCase().replace(/\.$/, "");
  const labels = name.replace(/^\*\./, "").split(".");
  const isName = labels.every((label) => /^[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$/.test(label));
  // A last part of digits is a mistyped address.
  if (!isName || name.length > 253 || /^\d+$/.test(labels.at(-1) ?? "")) return undefined;
  return { type: "dns", value: name };
}
