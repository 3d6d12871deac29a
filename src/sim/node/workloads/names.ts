/**
 * Streams are changed in every way, deleted, and created again under the same name. No change that has succeeded reaches
 * a later stream, however late one of its tries arrives.
 */
import { forgetProducers } from "../../../client/append/producer-pool.ts";
import { type Stream, type Tailrace, text } from "../../../client/index.ts";
import type { App, Workload } from "../app.ts";

interface Change {
  make(stream: Stream<string>, services: Tailrace["services"]): Promise<unknown>;
  isMade(app: App, name: string): Promise<unknown>;
}

const recordsPerStream = 4;
const described = (test: (stream: NonNullable<Awaited<ReturnType<App["describe"]>>>) => unknown) => {
  return async (app: App, name: string) => {
    const stream = await app.describe(name);
    return stream && test(stream);
  };
};
const hasCursor = (cursor: string) => async (app: App, name: string) =>
  (await app.client.stream(name).cursor(cursor).get()) !== undefined;

/** In an order in which each can succeed. */
const changes: Readonly<Record<string, Change>> = {
  trim: { make: (stream) => stream.trim(2), isMade: described(({ logStart }) => logStart > 0n) },
  commit: { make: (stream) => stream.cursor("committed").commit(3), isMade: hasCursor("committed") },
  "move of a cursor": {
    make: ({ name }, { consumers }) => consumers.setCursor({ stream: name, cursor: "moved", offset: 3n }),
    isMade: hasCursor("moved"),
  },
  group: {
    make: ({ name }, { consumers }) => consumers.setGroup({ stream: name, group: "workers" }),
    isMade: async ({ client }, stream) => (await client.services.consumers.listGroups({ stream })).groups.length,
  },
  snapshot: {
    make: ({ name }, { streams }) => streams.setSnapshot({ name, offset: 4n, value: Uint8Array.of(1) }),
    isMade: described(({ snapshot }) => snapshot),
  },
  "change of settings": {
    make: ({ name }, { streams }) => streams.updateStream({ name, settings: { recordMaxBytes: 999n } }),
    isMade: described(({ settings }) => settings?.recordMaxBytes === 999n),
  },
  close: {
    make(stream) {
      // As in a new process. A new stream would reject a producer's later batches anyway.
      forgetProducers();
      return stream.close();
    },
    isMade: described(({ closed }) => closed),
  },
  "close by name": {
    make: ({ name }, { streams }) => streams.closeStream({ name }),
    isMade: described(({ closed }) => closed),
  },
};

export default {
  start(app) {
    const other = app.cluster.connect(app.random);
    let count = 0;
    for (let lane = 0; lane < 4; lane++) {
      app.repeat(500, async () => {
        const name = `reused/${count++}`;
        // The smallest simulated journal has room for only a few dozen streams.
        await reuse(app, other, name).finally(() => app.attempt(() => other.stream(name).delete()));
      });
    }
    const erased = new Map<string, number>();
    const rejected = new Set<string>();
    app.repeat(3_000, async () => {
      const [stream, { catalogueLosses }] = [app.client.stream(`erased/${count++}`), app.ledger];
      await stream.create().catch((error: unknown) => {
        const { reason, nothingWritten } = app.tolerate(error);
        if (reason === "LIMIT" && nothingWritten) {
          rejected.add(stream.name);
          app.world.count("a creation was rejected");
        }
        throw error;
      });
      await stream.delete();
      erased.set(stream.name, catalogueLosses);
    });
    return () =>
      app.eventually("a late creation brings a deleted stream back", async () => {
        const { streams } = await app.client.list("erased/");
        const left = streams.find(({ name }) => rejected.has(name));
        if (left) throw new Error(`a rejected creation leaves a stream\n  ${left.name}`);
        return streams.find(({ name }) => erased.get(name) === app.ledger.catalogueLosses)?.name;
      });
  },
} satisfies Workload;

/** A call that has failed may still act. So its kind of change is not checked again, or the name is given up. */
async function reuse(app: App, other: Tailrace, name: string): Promise<void> {
  const { cluster, ledger, random, world } = app;
  const { losses } = ledger;
  let chosen = Object.entries(changes).filter(([kind]) =>
    random.chance(kind === "trim" || kind === "close" ? 0.7 : 0.3),
  );
  for (let isFirst = true; !app.isQuiet && ledger.losses === losses; isFirst = false) {
    const stream = app.client.stream(name, { codec: text });
    await stream.create();
    const values = Array.from({ length: recordsPerStream }, () => ({ value: "record" }));
    const isOpen = await stream.appendAll(values).then(
      () => true,
      (error) => (app.tolerate(error).reason === "STREAM_CLOSED" ? false : Promise.reject(error)),
    );
    // Time without late requests proves little.
    await world.sleep(random.between(500, cluster.lateRequests.faults > 0 ? 2_000 : 10_000));
    const late = isOpen ? [] : ["close"];
    for (const [kind, { isMade }] of chosen) if (await isMade(app, name)) late.push(kind);
    if ((await app.describe(name)) === undefined) late.push("deletion");
    if (ledger.losses > losses) return;
    if (late.length > 0) throw new Error(`a late ${late[0]} changes a new stream\n  "${name}"`);
    if (!isFirst) world.count("a name was used again");
    // Some changes come from another client, which knows only the name.
    const handle = random.chance(0.3) ? stream : other.stream(name, { codec: text });
    for (const [kind, { make }] of chosen) {
      if (await app.attempt(() => make(handle, other.services))) continue;
      if (kind.startsWith("close")) return;
      chosen = chosen.filter(([other]) => other !== kind);
    }
    await handle.delete();
  }
}
