import { pino } from "pino";
import { systemClock } from "../../../src/host/clock.ts";
import type { Exchange } from "../../../src/http/exchange.ts";
import { ThrottledLog } from "../../../src/membership/throttled-log.ts";
import type { PeerNetwork } from "../../../src/peer/peer-network.ts";
import { createPeerPort } from "../../../src/peer/peer-port.ts";

/**
 * Opens a peer port for nodes whose cluster is known. It closes at once, like that of a killed process.
 * @param serveForwarded Serves requests that other nodes forward.
 * @param callsMax Maximum number of open calls per connection, if not the default.
 */
export async function openPeerPort(
  network: PeerNetwork,
  serveForwarded?: (exchange: Exchange) => void,
  callsMax?: number,
) {
  const port = createPeerPort({
    ...{ members: () => undefined, sessions: () => network.sessions, health: () => undefined },
    ...{ copies: async () => undefined, ...(serveForwarded && { serveForwarded }) },
    ...{ throttledLog: new ThrottledLog(pino({ level: "silent" }), systemClock), clock: systemClock },
    logger: pino({ level: "silent" }),
    ...(callsMax === undefined ? {} : { settings: { callsPerConnectionMax: callsMax } }),
  });
  const host = "127.0.0.1";
  const { port: number } = await port.listen({ host, port: 0 });
  return { url: `http://${host}:${number}`, close: () => port.close(0) };
}
