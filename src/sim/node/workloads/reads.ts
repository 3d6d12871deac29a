/**
 * Single reads and descriptions at each node. Until a loss is announced, a linearizable one has every acknowledged
 * record. No process reports an earlier end than one of its reads has, or than all nodes have reported.
 */
import { Consistency } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import type { App, Workload } from "../app.ts";
import type { StreamLedger } from "../ledger.ts";
import type { Machine } from "../machine.ts";

const call = { timeoutMs: 3_000 };

export default {
  start(app) {
    for (const name of ["asked/1", "asked/2", "asked/3"]) keepAsking(app, app.feed(name, { paddingMax: 0 }));
    return undefined;
  },
} satisfies Workload;

function keepAsking(app: App, stream: StreamLedger): void {
  const { cluster, random } = app;
  const { name } = stream;
  /** The highest end that a read at each process has returned. */
  const ends = new WeakMap<object, number>();
  let endOfAll = 0;
  const ask = async ({ server, url, name: machine }: Machine): Promise<number | undefined> => {
    if (server === undefined) return undefined;
    const question = random.pick(["read", "linearizable read", "description"]);
    const isLinearizable = question === "linearizable read";
    const known = Math.max(endOfAll, ends.get(server) ?? 0, isLinearizable ? stream.promisedEnd : 0);
    const reported = await cluster.through(url, async ({ services }) => {
      if (question === "description") return (await services.streams.getStream({ name }, call)).stream?.highWatermark;
      const consistency = isLinearizable ? Consistency.LINEARIZABLE : Consistency.UNSPECIFIED;
      return (await services.log.read({ stream: name, consistency, maxRecords: 1 }, call)).highWatermark;
    });
    const end = Number(reported);
    app.world.trace?.(`    a ${question} of "${name}" on ${machine} ends at ${end}`);
    if (!server.process.isAlive || stream.losses > 0) return undefined;
    if (end < known)
      throw new Error(`a ${question} ends too early\n  "${name}" at ${end} on ${machine}, not at ${known}`);
    if (question !== "description") ends.set(server, Math.max(end, ends.get(server) ?? 0));
    return end;
  };
  app.repeat(800, async () => {
    const asked = cluster.running.map((machine) => ask(machine).catch((error) => void app.tolerate(error)));
    const answers = (await Promise.all(asked)).filter((end) => end !== undefined);
    if (answers.length === cluster.members.size) endOfAll = Math.max(endOfAll, Math.min(...answers));
  });
}
