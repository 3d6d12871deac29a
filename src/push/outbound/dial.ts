/**
 * Opens a connection to one of an endpoint's checked addresses. The runtime gets only the address, so it looks up no
 * name; TLS is verified for the endpoint's host.
 * @module
 */
import type * as net from "node:net";
import * as tls from "node:tls";
import { errorCodeOf } from "../../base/thrown.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { Sockets } from "../../host/host.ts";
import type { EndpointUrl } from "./endpoint.ts";

export interface Dialled {
  readonly socket: net.Socket;
  readonly address: string;
}

/** Limit on connecting, with the TLS handshake. */
export const connectMaxMs = 10_000;
/** An address that is silent for this long gets the next one as a competitor (RFC 8305). */
const nextAddressAfterMs = 250;
const addressesPerFamilyMax = 4;

/** @throws {Error} The message continues a sentence. */
export function dial(
  endpoint: EndpointUrl,
  checked: readonly string[],
  { clock, sockets }: { readonly clock: Clock; readonly sockets: Sockets },
  signal: AbortSignal,
): Promise<Dialled> {
  return new Promise((resolve, reject) => {
    const waiting = alternateFamilies(checked);
    const trying = new Set<net.Socket>();
    let failure: Error | undefined;
    let nextTimer: Timer | undefined;
    const limit = clock.after(connectMaxMs, () => fail(`no connection was made within ${connectMaxMs / 1000} s`));
    const abort = () => fail("the request was cancelled");
    const end = () => {
      limit.cancel();
      nextTimer?.cancel();
      signal.removeEventListener("abort", abort);
      for (const socket of trying) socket.destroy();
      trying.clear();
    };
    const fail = (why: string) => {
      end();
      reject(new Error(why));
    };
    const tryNext = () => {
      nextTimer?.cancel();
      const address = waiting.shift();
      if (address === undefined) return trying.size === 0 ? fail(whyNotConnected(failure, endpoint)) : undefined;
      const socket = open(endpoint, address, sockets);
      trying.add(socket);
      nextTimer = clock.after(nextAddressAfterMs, tryNext);
      const failed = (error: Error) => {
        if (!trying.delete(socket)) return;
        socket.destroy();
        // A missing route to one family says less than the other family's error.
        if (failure === undefined || noRoute.test(errorCodeOf(failure))) failure = error;
        tryNext();
      };
      socket.on("error", failed);
      socket.once("close", () => failed(new Error("closed")));
      socket.once("connect", () => nextTimer?.cancel());
      socket.once(endpoint.isTls ? "secureConnect" : "connect", () => {
        if (!trying.delete(socket)) return;
        end();
        resolve({ socket: socket.setNoDelay(true), address });
      });
    };
    signal.addEventListener("abort", abort);
    if (signal.aborted) abort();
    else tryNext();
  });
}

function alternateFamilies(addresses: readonly string[]): string[] {
  const ipv4 = addresses.filter((address) => !address.includes(":"));
  const ipv6 = addresses.filter((address) => address.includes(":"));
  return Array.from({ length: addressesPerFamilyMax }, (_, i) => [ipv4[i] ?? [], ipv6[i] ?? []]).flat(2);
}

function open({ host, port, isTls }: EndpointUrl, address: string, sockets: Sockets): net.Socket {
  if (!isTls) return sockets.connect({ host: address, port });
  // SNI has neither addresses nor a final dot. Without it, the certificate is verified for the address.
  const name = host === address ? {} : { servername: host.replace(/\.$/, "") };
  // The explicit option overrides NODE_TLS_REJECT_UNAUTHORIZED.
  return tls.connect({ host: address, port, ...name, rejectUnauthorized: true, ALPNProtocols: ["http/1.1"] });
}

const noRoute = /^E(NETUNREACH|HOSTUNREACH|ADDRNOTAVAIL|AFNOSUPPORT)$/;

/** The runtime's message is not used, because it may quote the server's certificate. */
function whyNotConnected(error: Error | undefined, { host, isTls }: EndpointUrl): string {
  const code = errorCodeOf(error);
  if (code === "ECONNREFUSED") return "the connection was refused";
  if (noRoute.test(code)) return `the node has no route to ${host} (${code})`;
  if (code === "ERR_TLS_CERT_ALTNAME_INVALID") return `the server's certificate is not valid for ${host}`;
  if (code === "CERT_HAS_EXPIRED") return "the server's certificate has expired";
  if (/SELF_SIGNED|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/.test(code)) {
    return `the server's certificate is not trusted (${code}); a private authority must be in the node's NODE_EXTRA_CA_CERTS`;
  }
  if (/WRONG_VERSION_NUMBER/.test(code)) return "the server doesn't speak TLS on this port";
  return `${isTls ? "the TLS connection" : "the connection"} failed${code === "" ? "" : ` (${code})`}`;
}
