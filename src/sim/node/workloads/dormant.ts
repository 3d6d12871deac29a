/** Streams that are rarely used, in a cluster whose idle streams sleep. Closed ones do so after 10 s, all after a restart. */
import { createClient } from "@connectrpc/connect";
import { encodeMetaChange } from "../../../catalogue/change.ts";
import { type Tailrace, text } from "../../../client/index.ts";
import { PeerService } from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import type { Workload } from "../app.ts";
import { peerPort } from "../machine.ts";

export default {
  /** Proposes the change that stream 10,001 would cause. */
  async prepare({ cluster }) {
    if (cluster.isStandalone) return;
    const ask = ({ services }: Tailrace) => services.cluster.getServers({});
    const { cluster: facts } = await cluster.through(cluster.machineOf("a").url, ask);
    const { address } = cluster.machineOf(facts?.leader ?? "");
    const change = encodeMetaChange({ kind: "featureUsed", feature: "many_streams" });
    const leader = createClient(PeerService, cluster.transportTo(`http://${address}:${peerPort}`));
    await leader.changeTokens({ clusterId: facts?.id ?? "", change });
  },
  start(app) {
    const { client, random } = app;
    const streams = Array.from({ length: 6 }, (_, at) => {
      const name = `idle/${at}`;
      return app.feed(name, { count: 3, ...(at % 2 === 0 && { after: () => client.stream(name).close() }) });
    });
    app.repeat(15_000, async () => {
      for (const tracked of random.shuffled(streams).slice(0, 1)) {
        const stream = client.stream(tracked.name, { codec: text });
        for await (const { offset, value } of stream.read()) tracked.saw(offset, value);
        const { value } = tracked.send();
        tracked.saw((await stream.append(value)).offset, value);
      }
    });
    return undefined;
  },
} satisfies Workload;
