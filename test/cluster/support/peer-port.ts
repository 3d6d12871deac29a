import { pino } from "pino";
import { systemClock } from "../../../src/host/clock.ts";
import type { Exchange } from "../../../src/http/exchange.ts";
import { Strangers } from "../../../src/membership/strangers.ts";
import type { PeerNetwork } from "../../../src/server/peer/peer-network.ts";
import { createPeerPort } from "../../../src/server/peer/peer-port.ts";

/**
 * Opens a peer port for nodes whose cluster is known.
 * @param passedOn Serves requests that other nodes forward.
 * @param callsMax Most open calls on one connection, if not the default.
 */
export async function openPeerPort(network: PeerNetwork, passedOn?: (exchange: Exchange) => void, callsMax?: number) {
  const port = createPeerPort({
    ...{ members: () => undefined, sessions: () => network.sessions, health: () => undefined },
    ...{ copies: () => undefined, ...(passedOn && { passedOn }) },
    ...{ strangers: new Strangers(pino({ level: "silent" }), systemClock), clock: systemClock },
    logger: pino({ level: "silent" }),
    ...(callsMax === undefined ? {} : { settings: { callsPerConnectionMax: callsMax } }),
  });
  const host = "127.0.0.1";
  const { port: number } = await port.listen({ host, port: 0 });
  return { url: `http://${host}:${number}`, close: () => port.close() };
}
