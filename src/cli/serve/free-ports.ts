import { randomInt } from "node:crypto";
import * as net from "node:net";

/** Stay below the ephemeral range: an outgoing connection could take an ephemeral port at any time. */
const ports = { first: 20_000, last: 32_000 };
const attemptsMax = 100;

/** Finds consecutive ports that are currently free. */
export async function freePorts(host: string, count: number): Promise<number[]> {
  for (let attempt = 1; ; attempt++) {
    const first = randomInt(ports.first, ports.last - count);
    const found = Array.from({ length: count }, (_, i) => first + i);
    const failure = (await openBriefly(host, found)).find((result) => result.status === "rejected");
    if (!failure) return found;
    if (attempt === attemptsMax) throw failure.reason;
  }
}

/** The first of these ports that another program uses. */
export async function usedPort(host: string, wanted: readonly number[]): Promise<number | undefined> {
  const opened = await openBriefly(host, wanted);
  return wanted.find((_, i) => {
    const result = opened[i];
    return result?.status === "rejected" && result.reason.code === "EADDRINUSE";
  });
}

/** Opens ports and closes them again; the results are in the same order. */
async function openBriefly(host: string, wanted: readonly number[]): Promise<PromiseSettledResult<void>[]> {
  const servers = wanted.map(() => net.createServer());
  const opened = await Promise.allSettled(servers.map((server, i) => listen(server, host, wanted[i] ?? 0)));
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return opened;
}

function listen(server: net.Server, host: string, port: number): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once("error", reject);
    server.listen(port, host, resolve);
  });
}
