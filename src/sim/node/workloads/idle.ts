/**
 * Many small streams that are rarely used, on nodes with tiny thresholds. So all streams of the run lose their objects
 * whenever they are idle, their logs are packed, and the catalogue is written in pages.
 */
import { text } from "../../../client/index.ts";
import type { Stream } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { App, Workload } from "../app.ts";

const hourMs = 3_600_000;

export default {
  options: (random) => ({
    thresholds: {
      formerStreamsMax: random.pick([0, 0, 2, 6]),
      residentMax: random.pick([0, 0, 4]),
      residentMinMs: random.pick([20, 100, 250]),
      pageMaxBytes: random.pick([1, 1, 300]),
      pushPairsMax: random.pick([3, 200_000]),
      metaSegmentBytes: random.pick([2_000, 6_000, 20_000]),
      logsAtOnceMax: random.pick([1, 3, 256]),
    },
    log: { packAtLogs: random.between(3, 8), unusedLogsMax: 0 },
  }),
  start(app) {
    const { client, random } = app;
    const streams = Array.from({ length: 8 }, (_, at) => {
      const name = `many/${at}`;
      return app.feed(name, { count: 2, ...(at % 2 === 0 && { after: () => client.stream(name).close() }) });
    });
    app.repeat(6_000, async () => {
      for (const tracked of random.shuffled(streams).slice(0, 1)) {
        await app.atAnyNode(async (node) => {
          for await (const { offset, value } of node.stream(tracked.name, { codec: text }).read())
            tracked.saw(offset, value);
        });
        if (random.chance(0.5)) return;
        const { value } = tracked.send();
        tracked.saw((await client.stream(tracked.name, { codec: text }).append(value)).offset, value);
      }
    });
    let created = 0;
    app.repeat(8_000, async () => {
      await client.stream(`churn/${created++}`).create({ idleTtlMs: random.pick([30_000, 1_000 * hourMs]) });
      if (random.chance(0.5)) await client.stream(`churn/${random.between(0, created - 1)}`).delete();
    });
    return () =>
      app.eventually("the nodes list other streams", async () => {
        const listsAt = (url: string) => [true, false].map((brief) => listAt(app, url, brief));
        const lists = await Promise.all(app.cluster.running.flatMap(({ url }) => listsAt(url)));
        return new Set(lists).size > 1 ? lists.join("\n  ") : undefined;
      });
  },
} satisfies Workload;

function listAt({ cluster }: App, url: string, brief: boolean): Promise<string> {
  return cluster.through(url, async ({ services }) => {
    const { streams } = await services.streams.listStreams({ pageSize: 1_000, brief });
    // Other workloads may still append to their streams.
    const endOf = ({ name, highWatermark }: Stream) => (name.startsWith("many/") ? `@${highWatermark}` : "");
    return streams.map((stream) => `${stream.name}=${stream.id}${endOf(stream)}`).join(" ");
  });
}
