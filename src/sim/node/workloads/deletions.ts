/** One name is deleted and created again and again. No node serves the records of a deleted stream as the new one's. */
import { text } from "../../../client/index.ts";
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const { client, cluster, ledger } = app;
    const name = "scratch";
    /** The ids of deleted streams, and the number of catalogue losses before each deletion. */
    const deleted = new Map<bigint, number>();
    const isDeleted = (id: bigint) => deleted.get(id) === ledger.catalogueLosses;
    app.repeat(5_000, async () => {
      const { catalogueLosses } = ledger;
      const stream = client.stream(name, { codec: text });
      await stream.create();
      const streamId = (await stream.describe())?.streamId;
      if (streamId === undefined) return;
      await client.services.log.append({ stream: name, streamId, records: [{ value: Buffer.from(`${streamId}`) }] });
      if (isDeleted(streamId)) throw new Error("a deleted stream accepts an append");
      await app.attempt(() =>
        app.atAnyNode(async ({ services }) => {
          const { batches, streamId: id } = await services.log.read({ stream: name }, { timeoutMs: 3_000 });
          const values = batches.flatMap(({ records }) => records.map(({ value }) => Buffer.from(value).toString()));
          if (values.some((value) => value !== `${id}`)) throw new Error("a stream has the records of a deleted one");
        }),
      );
      await client.services.streams.deleteStream({ name, streamId });
      deleted.set(streamId, catalogueLosses);
    });
    return () =>
      app.eventually("a deleted stream is back", async () => {
        const ids = await Promise.all(
          cluster.running.map(({ url }) => cluster.through(url, async (one) => await one.stream(name).describe())),
        );
        return ids.find((one) => one && isDeleted(one.streamId))?.streamId.toString();
      });
  },
} satisfies Workload;
