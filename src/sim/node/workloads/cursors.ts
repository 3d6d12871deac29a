/** A reader that keeps its progress in a cursor, and often starts again. */
import { text, toRequestError } from "../../../client/index.ts";
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const orders = app.feed("orders");
    const stream = app.cluster.connect(app.random).stream("orders", { codec: text });
    const processed = new Set<string>();
    app.supervise(async () => {
      const signal = AbortSignal.timeout(app.random.between(2_000, 30_000));
      try {
        const records = stream.read({ cursor: "billing", follow: true, signal, onCommitError() {} });
        for await (const { offset, value } of records) {
          processed.add(orders.saw(offset, value));
        }
      } catch (error) {
        // A restore may have kept only the end of the stream. The error says where to continue.
        const { reason, detail } = toRequestError(error);
        if (reason !== "BELOW_LOG_START" || !orders.losses) throw error;
        await stream.cursor("billing").commit(Number(detail?.logStart));
      }
    });
    return () => app.consumed("a cursor", orders, processed);
  },
} satisfies Workload;
