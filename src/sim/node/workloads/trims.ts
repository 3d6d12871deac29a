/** A stream that is trimmed. Often its records are so large that the trims remove segments. */
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const { client, random } = app;
    const large = { count: 40, paddingMin: 100_000, paddingMax: 200_000, segmentMaxBytes: 1 << 20 };
    const trimmed = app.feed("trimmed", random.chance(0.7) ? large : {});
    app.repeat(5_000, async () => {
      const { losses, trim } = trimmed;
      const end = Math.max(0, ...[...trimmed.promised()].map(({ offset }) => offset + 1));
      const offset = random.between(0, Math.floor(0.8 * end));
      trim.requested = Math.max(trim.requested, offset);
      await client.stream("trimmed").trim(offset);
      if (trimmed.losses === losses) trim.acknowledged = Math.max(trim.acknowledged, offset);
    });
    return undefined;
  },
} satisfies Workload;
