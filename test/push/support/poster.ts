/** Posts to each URL of its arguments in turn, and prints the outcomes as JSON. Every name resolves to 127.0.0.1. */
import { readIpRange } from "../../../src/base/ip-address.ts";
import { systemClock } from "../../../src/host/clock.ts";
import { systemHost } from "../../../src/host/host.ts";
import { GuardedOutbound } from "../../../src/push/outbound/outbound.ts";

const outbound = new GuardedOutbound({
  sockets: systemHost.network,
  clock: systemClock,
  allowed: [readIpRange("127.0.0.1")],
  resolve: async () => ["127.0.0.1"],
  nodes: () => ({ hosts: [], ports: [] }),
  nodeId: () => "n1",
});
const outcomes: (number | string)[] = [];
for (const url of process.argv.slice(2)) {
  const body = new Uint8Array(url.endsWith("/large") ? 4 << 20 : url.endsWith("/medium") ? 900_000 : 2);
  const deadlineMs = systemClock.monotonicMs() + (url.endsWith("/silent") ? 3_000 : 60_000);
  const outcome = await outbound.post({ url, headers: {}, body, deadlineMs });
  outcomes.push(outcome.kind === "response" ? outcome.status : `${outcome.kind}: ${outcome.why}`);
}
outbound.close();
console.log(JSON.stringify(outcomes));
