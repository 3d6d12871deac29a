import * as net from "node:net";
import { domainToASCII } from "node:url";
import type { Host } from "../../certs/authority.ts";

/** Parses a DNS name or an IP address into the form that certificates use. Returns undefined if it is neither. */
export function readHost(text: string): Host | undefined {
  const address = text.replace(/^\[(.*)\]$/, "$1");
  // Reject an IPv6 address with a zone, such as `%eth0`: a zone is meaningful on one machine only.
  if (net.isIP(address) !== 0) return address.includes("%") ? undefined : { type: "ip", value: address };
  const name = domainToASCII(text).toLowerCase().replace(/\.$/, "");
  const labels = name.replace(/^\*\./, "").split(".");
  const isName = labels.every((label) => /^[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$/.test(label));
  // A numeric last label indicates a mistyped IP address.
  if (!isName || name.length > 253 || /^\d+$/.test(labels.at(-1) ?? "")) return undefined;
  return { type: "dns", value: name };
}
