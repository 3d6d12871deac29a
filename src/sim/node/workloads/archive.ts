/** Streams whose older records are only in the archive. One of them is trimmed, so that the sweep deletes objects. */
import { text } from "../../../client/index.ts";
import type { Workload } from "../app.ts";
import { archive } from "../cluster.ts";

export default {
  options: { archive },
  start(app) {
    const { client, random } = app;
    const settings = { localRetentionAgeMs: random.pick([1_000, 4_000]) };
    const [whole, trimmed] = [app.feed("history/1", settings), app.feed("history/2", settings)];
    app.repeat(12_000, async () => {
      for await (const { offset, value } of client.stream(whole.name, { codec: text }).read()) whole.saw(offset, value);
      const offset = Math.floor([...trimmed.promised()].length / 2);
      trimmed.trim.requested = Math.max(trimmed.trim.requested, offset);
      await client.stream(trimmed.name).trim(offset);
    });
    return async () => {
      const bytes = (await client.stream(whole.name).describe())?.archive?.bytes ?? 0;
      if (bytes > 0) app.world.count("a stream was archived");
    };
  },
} satisfies Workload;
