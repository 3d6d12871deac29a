/** Live readers. One that has not failed must have read exactly the final stream, also across a loss. */
import { text } from "../../../client/index.ts";
import type { Workload } from "../app.ts";

/** The records of one stream that a reader has received since its last failure. */
interface Read {
  readonly next: number;
  readonly values: string;
}

export default {
  start(app) {
    const streams = ["live/1", "live/2"].map((name) => app.feed(name));
    const reader = app.cluster.connect(app.random);
    const reads = [new Map<string, Read>(), new Map<string, Read>()] as const;
    const note = (read: Map<string, Read>, name: string, { offset, value }: { offset: number; value: string }) => {
      // A restore may keep only the last part of a stream. The final check compares the beginnings.
      const { next, values } = read.get(name) ?? { next: app.ledger.catalogueLosses > 0 ? offset : 0, values: "" };
      if (offset !== next) throw new Error(`a tail skips or repeats a record\n  offset ${offset} instead of ${next}`);
      read.set(name, { next: next + 1, values: values + app.ledger.streams.get(name)?.saw(offset, value) });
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
          const wrong = streams.find(({ name, final }) => read.get(name)?.values !== final.values.join(""));
          const got = `${at === 0 ? "read" : "follow"}() got ${read.get(wrong?.name ?? "")?.values}`;
          if (wrong) return `"${wrong.name}" is ${wrong.final.values.join("")}\n  ${got}`;
        }
        return undefined;
      });
  },
} satisfies Workload;
