/** A stream that is trimmed. Often its records are so large that the trims remove segments. */
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const { client, random } = app;
    const large = { count: 40, paddingMin: 100_000, paddingMax: 200_000, segmentMaxBytes: 1 << 20 };
    const trimmed = app.feed("trimmed", random.chance(0.7) ? large : {});
    // A later trim would hide the loss of an earlier one.
    let trimsLeft = random.pick([1, 2, Number.POSITIVE_INFINITY]);
    app.repeat(5_000, async () => {
      const { losses, trim, promisedEnd: end } = trimmed;
      if (end < 12 || trimsLeft-- <= 0) return;
      const offset = random.between(Math.floor(0.4 * end), Math.floor(0.8 * end));
      trim.requested = Math.max(trim.requested, offset);
      await client.stream("trimmed").trim(offset);
      if (trimmed.losses === losses) trim.acknowledged = Math.max(trim.acknowledged, offset);
    });
    return undefined;
  },
} satisfies Workload;
