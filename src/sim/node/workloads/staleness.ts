/**
 * A live reader at each node, of streams that are dormant until their first record. A reader that lacks an acknowledged
 * record must get it within 20 s, or learn that its node is stale.
 */
import { text } from "../../../client/index.ts";
import type { App, Workload } from "../app.ts";
import type { StreamLedger } from "../ledger.ts";
import type { Machine } from "../machine.ts";
import dormant from "./dormant.ts";

const names = Array.from({ length: 10 }, (_, at) => `watched/${at}`);
/** An empty stream is dormant after this time. */
const dormantAfterMs = 11_000;
/** So many heartbeats span 20 s. They are counted, because a frozen node can't tell its readers anything. */
const misleadingMax = 5;
/** Ends a tail whose node has lost its power. */
const tailMaxMs = 90_000;

export default {
  async prepare(app) {
    await dormant.prepare(app);
    // A new stream is led where it was created.
    for (const name of names) await app.atAnyNode(({ services }) => services.streams.createStream({ name }));
    await app.world.sleep(dormantAfterMs);
  },
  start(app) {
    const streams = names.map((name) => app.ledger.track(name));
    for (const machine of app.cluster.machines) app.supervise(() => follow(app, machine, streams));
    for (const stream of streams) {
      app.repeat(30_000, async () => {
        const { value } = stream.send();
        stream.saw((await app.client.stream(stream.name, { codec: text }).append(value)).offset, value);
      });
    }
    return undefined;
  },
} satisfies Workload;

async function follow(app: App, machine: Machine, streams: readonly StreamLedger[]): Promise<void> {
  const { cluster, ledger, world } = app;
  if (!cluster.members.has(machine) || machine.server === undefined) return;
  /** The consecutive heartbeats that have reported the same outdated end as current. */
  const misleading = new Map<StreamLedger, { readonly end: number; readonly count: number }>();
  await cluster.through(machine.url, async ({ services }) => {
    const request = { streams: streams.map(({ name }) => ({ stream: name })) };
    for await (const { stream: at, frame } of services.log.tail(request, { timeoutMs: tailMaxMs })) {
      const stream = streams[at];
      if (stream === undefined || frame.case !== "heartbeat") continue;
      const end = Number(frame.value.highWatermark);
      const isBehind = end < stream.promisedEnd && ledger.losses === 0 && cluster.members.has(machine);
      if (isBehind && frame.value.stale) world.count("a reader that lacked a record was told that its node is stale");
      const last = misleading.get(stream);
      const count = isBehind && !frame.value.stale ? (last?.end === end ? last.count : 0) + 1 : 0;
      misleading.set(stream, { end, count });
      if (count >= misleadingMax)
        throw new Error(`a reader is not told that its node is stale\n  "${stream.name}" at ${end} on ${machine.name}`);
    }
  });
}
