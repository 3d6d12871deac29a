/** A fork has all the records that were acknowledged before it began. */
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const { client, ledger, world } = app;
    const source = app.feed("source");
    let count = 0;
    app.repeat(15_000, async () => {
      const [name, beginMs, losses] = [`forks/${count++}`, world.wallMs, ledger.losses];
      await client.stream("source").fork(name);
      if (ledger.losses > losses) return;
      const fork = ledger.track(name);
      for (const { value, offsets, firstSeenAtMs, mayBeLostFrom } of source.entries.values()) {
        Object.assign(fork.send(value), { mayBeLostFrom });
        // A fork gets no branches from its source, so it promises only the records that can't be lost.
        const isKept = firstSeenAtMs < beginMs && Math.max(...offsets) < mayBeLostFrom;
        if (isKept) for (const offset of offsets) fork.saw(offset, value);
      }
    });
    return undefined;
  },
} satisfies Workload;
