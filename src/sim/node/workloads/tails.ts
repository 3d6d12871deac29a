/** Live readers. One that has not failed must have read exactly the final stream, also across a loss. */
import { text } from "../../../client/index.ts";
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const streams = ["live/1", "live/2"].map((name) => app.feed(name));
    const reader = app.cluster.connect(app.random);
    /** The records that each reader has read since its last failure. */
    const reads = [new Map<string, string[]>(), new Map<string, string[]>()] as const;
    const note = (read: Map<string, string[]>, name: string, record: { offset: number; value: string }) => {
      const values = read.get(name) ?? [];
      if (record.offset !== values.length) {
        throw new Error(`a tail skips or repeats a record\n  offset ${record.offset} after ${values.length} records`);
      }
      read.set(name, [...values, app.ledger.streams.get(name)?.saw(record.offset, record.value) ?? ""]);
    };
    for (const { name } of streams) {
      app.supervise(async () => {
        reads[0].delete(name);
        const records = reader.stream(name, { codec: text }).read({ follow: true, ifMissing: "wait" });
        for await (const record of records) note(reads[0], name, record);
      });
    }
    app.supervise(async () => {
      reads[1].clear();
      for await (const record of reader.follow("live/", { codec: text })) {
        // A stream that a restore has lost comes back as a new one.
        if (record.offset === 0 && app.ledger.catalogueLosses > 0) reads[1].delete(record.stream);
        note(reads[1], record.stream, record);
      }
    });
    return () =>
      app.eventually("a tail differs from its stream", () => {
        for (const [at, read] of reads.entries()) {
          const wrong = streams.find(({ name, final }) => read.get(name)?.join("") !== final.values.join(""));
          const got = `${at === 0 ? "read" : "follow"}() got ${read.get(wrong?.name ?? "")?.join("")}`;
          if (wrong) return `"${wrong.name}" is ${wrong.final.values.join("")}\n  ${got}`;
        }
        return undefined;
      });
  },
} satisfies Workload;
