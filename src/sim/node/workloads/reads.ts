/**
 * Single reads and descriptions at each node. Until a loss is announced, a linearizable one has every acknowledged
 * record, and no process reports an earlier end than one of its reads has.
 */
import { Consistency } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import type { Workload } from "../app.ts";
import type { Machine } from "../machine.ts";

const call = { timeoutMs: 3_000 };

export default {
  start(app) {
    const { cluster, random } = app;
    const stream = app.feed("asked", { paddingMax: 0 });
    const { name } = stream;
    const ends = new WeakMap<object, number>();
    const ask = async ({ server, url, name: machine }: Machine) => {
      if (server === undefined) return;
      const question = random.pick(["read", "linearizable read", "description"]);
      const isLinearizable = question === "linearizable read";
      const known = Math.max(ends.get(server) ?? 0, isLinearizable ? stream.promisedEnd : 0);
      const end = await cluster.through(url, async ({ services }) => {
        if (question === "description") return (await services.streams.getStream({ name }, call)).stream?.highWatermark;
        const consistency = isLinearizable ? Consistency.LINEARIZABLE : Consistency.UNSPECIFIED;
        return (await services.log.read({ stream: name, consistency, maxRecords: 1 }, call)).highWatermark;
      });
      if (!server.process.isAlive || stream.losses > 0) return;
      if (Number(end) < known)
        throw new Error(`a ${question} ends too early\n  at ${end} on ${machine}, not at ${known}`);
      if (question !== "description") ends.set(server, Math.max(Number(end), ends.get(server) ?? 0));
    };
    app.repeat(800, () => Promise.all(cluster.running.map((machine) => app.attempt(() => ask(machine)))));
    return undefined;
  },
} satisfies Workload;
