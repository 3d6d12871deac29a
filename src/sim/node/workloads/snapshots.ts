/**
 * Clients save snapshots, trim, and load them through any node. A snapshot that a node has reported lasts until a later
 * one replaces it, or a loss is announced.
 */
import type { Snapshot } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { App, Workload } from "../app.ts";
import { archive } from "../cluster.ts";
import type { StreamLedger } from "../ledger.ts";

const call = { timeoutMs: 3_000 };

export default {
  options: { archive },
  start(app) {
    // The archive begins new segments, so that replicas load their snapshot from a checkpoint.
    const streams = [app.feed("state/local"), app.feed("state/archived", { localRetentionAgeMs: 1_000 })];
    const checks = streams.map((stream) => useSnapshots(app, stream));
    return async () => {
      for (const check of checks) await check();
    };
  },
} satisfies Workload;

function useSnapshots(app: App, stream: StreamLedger): () => Promise<void> {
  const { cluster, random } = app;
  const { name } = stream;
  /** The highest offset of a snapshot that any node has reported. */
  let reported = 0;
  const note = (snapshot: Snapshot | undefined) => {
    reported = Math.max(reported, Number(snapshot?.offset ?? 0));
  };
  const load = (url: string, linearizable: boolean) =>
    cluster.through(url, async ({ services }) => {
      const [known, omitValue] = [reported, random.chance(0.5)];
      const { snapshot, value, logStart } = await services.streams.getSnapshot({ name, linearizable, omitValue }, call);
      const { offset = 0n } = snapshot ?? {};
      const fail = (what: string) => new Error(`${what}\n  "${name}" has one at ${offset}, and had one at ${known}`);
      if (linearizable && offset < known && stream.losses === 0) throw fail("a snapshot is lost");
      if (snapshot && !omitValue && Buffer.from(value).toString() !== `${offset}`)
        throw fail("a snapshot has another's value");
      if (snapshot && logStart >= offset) throw fail("a snapshot outlives the record before it");
      note(snapshot);
    });
  // A later snapshot would hide the loss of an earlier one.
  let savesLeft = random.pick([4, Number.POSITIVE_INFINITY]);
  app.repeat(1_500, async () => {
    const offset = stream.promisedEnd;
    if (offset <= reported || savesLeft-- <= 0) return;
    const request = { name, offset: BigInt(offset), value: Buffer.from(`${offset}`) };
    note((await app.atAnyNode(({ services }) => services.streams.setSnapshot(request, call))).snapshot);
  });
  app.repeat(6_000, () => {
    const logStart = random.pick([reported, stream.promisedEnd]);
    if (reported === 0) return Promise.resolve();
    stream.trim.requested = Math.max(stream.trim.requested, logStart);
    return app.atAnyNode(({ services }) => services.streams.trimStream({ name, logStart: BigInt(logStart) }, call));
  });
  app.repeat(1_500, () =>
    Promise.all(cluster.running.map(({ url }) => app.attempt(() => load(url, random.chance(0.5))))),
  );
  return async () => {
    for (const { url } of cluster.running)
      await app.eventually("no snapshot is loaded", () => load(url, true).then(() => undefined));
  };
}
