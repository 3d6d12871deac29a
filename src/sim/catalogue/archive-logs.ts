import type { ClusterLogs } from "../../archive/live/cluster-logs.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { metaName } from "../../stream/meta-log.ts";

type Role = "any" | "leader";
type Ask = <T>(id: number, role: Role, work: (streams: LocalStreams) => Promise<T>) => Promise<T>;

/** The logs of a simulated cluster, as the leader of its catalogue sees them. */
export function clusterLogs(own: LocalStreams, ask: Ask): ClusterLogs {
  const at = <T>({ id }: LocalStream, role: Role, work: (stream: LocalStream) => Promise<T>) =>
    ask(id, role, async (streams) => {
      const stream = streams.byId(id);
      if (stream?.log.replica === undefined) throw new Error("the node has no replica");
      if (role === "leader") await stream.confirm();
      return await work(stream);
    });
  const partOf = async (stream: LocalStream) => (await stream.describe()).archive;
  return {
    isServing: () => true,
    async caughtUp() {
      await own.get(metaName).confirm();
      await own.caughtUp();
    },
    partOf: (stream) => at(stream, "any", partOf),
    historyOf: (stream) =>
      at(stream, "leader", async (led) => ({ list: (await led.extent()).archive, part: await partOf(led) })),
    digestAt: (stream, index) =>
      at(
        stream,
        "leader",
        async (led) => (await led.readLog({ startIndex: index, endIndex: index + 1, maxBytes: 1 }))[0]?.digest,
      ),
  };
}
