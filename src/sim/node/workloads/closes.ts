/**
 * Closes that reach each leader just after a partition has begun, and are not repeated. Some are never committed. Their
 * streams stay open on every node.
 */
import { type Tailrace, text } from "../../../client/index.ts";
import type { App, Workload } from "../app.ts";
import type { StreamLedger } from "../ledger.ts";

/** Longer than a partition lasts. */
const watchMs = 50_000;

export default {
  start(app) {
    const { cluster, ledger, world } = app;
    app.repeat(500, async () => {
      const { partitions } = cluster;
      const streams = cluster.running.map(({ url }) => ({
        url,
        stream: ledger.track(`closes/${ledger.streams.size}`),
      }));
      // A new stream is led where it was created.
      for (const { url, stream } of streams) void cluster.through(url, (client) => append(app, client, stream));
      while (cluster.partitions === partitions && !app.isQuiet) await world.sleep(50);
      if (!app.isQuiet) await Promise.all(streams.map(({ url, stream }) => close(app, url, stream)));
    });
    return undefined;
  },
} satisfies Workload;

async function close(app: App, url: string, stream: StreamLedger): Promise<void> {
  const send = ({ services }: Tailrace) => services.streams.closeStream({ name: stream.name }, { timeoutMs: 300 });
  if (await app.attempt(() => app.cluster.through(url, send))) return;
  app.world.count("a close failed in a partition");
  // A stream that nobody uses elects no new leader.
  if (await append(app, app.client, stream)) watch(app, url, stream).catch(app.world.fail);
}

/** The final check would come too late if the node restarts. */
async function watch(app: App, url: string, stream: StreamLedger): Promise<void> {
  const ask = ({ services }: Tailrace) => services.streams.getStream({ name: stream.name }, { timeoutMs: 3_000 });
  for (const endMs = app.world.nowMs + watchMs; app.world.nowMs < endMs && !app.isQuiet; await app.world.sleep(2_000)) {
    const response = await app.cluster.through(url, ask).catch((error) => void app.tolerate(error));
    if (!response?.stream?.closed || app.isQuiet) continue;
    if ((await append(app, app.client, stream)) && stream.losses === 0)
      throw new Error(`a node reports an open stream as closed\n  "${stream.name}" at ${url}`);
    return;
  }
}

function append(app: App, client: Tailrace, stream: StreamLedger): Promise<boolean> {
  const { value } = stream.send();
  return app.attempt(async () => {
    const { offset } = await client.stream(stream.name, { codec: text }).append(value);
    stream.saw(offset, value);
  });
}
