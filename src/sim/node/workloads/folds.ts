/** Two clients that fold a stream, save its snapshot and trim it. The state is the list of all values. */
import { json, type Tailrace, text } from "../../../client/index.ts";
import type { Workload } from "../app.ts";

const codec = json<string[]>();

export default {
  start(app) {
    const edits = app.feed("edits", { paddingMax: 0 });
    const fold = async (client: Tailrace) => {
      const apply = (state: string[], { value }: { value: string }) => [...state, value];
      const states = client
        .stream("edits", { codec: text })
        .fold({ initial: () => [], apply, codec, linearizable: true });
      let last = { state: [] as string[], position: undefined as string | undefined, nextOffset: 0 };
      for await (const folded of states) last = folded;
      if (last.state.length !== last.nextOffset) throw new Error("a fold skips or repeats a record");
      for (const [offset, value] of last.state.entries()) edits.saw(offset, value);
      return last;
    };
    for (const client of [app.client, app.cluster.connect(app.random)]) {
      app.repeat(8_000, async () => {
        const { state, position, nextOffset } = await fold(client);
        edits.trim.requested = Math.max(edits.trim.requested, nextOffset);
        if (position) await client.stream("edits").saveSnapshot(state, { position, codec, trim: true });
      });
    }
    return async () => {
      const { start, branches } = edits.final;
      // A restore of a damaged backup may announce the loss of the first records, and with them of their snapshot.
      const isStartLost = [...edits.entries.values()].some(({ mayBeLostFrom }) => mayBeLostFrom < start);
      if (isStartLost && !(await app.attempt(() => fold(app.client)))) return;
      await app.eventually("a stream can't be folded", async () => {
        edits.check({ start: 0, values: (await fold(app.client)).state, branches });
        return undefined;
      });
    };
  },
} satisfies Workload;
