/** Writers whose appends leave at the same moment, and so travel in one `AppendMany`. */
import { joinable } from "../../../client/append/joined-appends.ts";
import { type Tailrace, text } from "../../../client/index.ts";
import type { App, Workload } from "../app.ts";

export default {
  start(app) {
    const client = app.cluster.connect(app.random, "http");
    let count = 0;
    app.repeat(2_000, () => {
      const pausesMs = Array.from({ length: 12 }, () => app.random.skewed(100, 3_000));
      return Promise.all(
        Array.from({ length: 4 }, () => app.attempt(() => write(app, client, `joined/${count++}`, pausesMs))),
      );
    });
    return undefined;
  },
} satisfies Workload;

async function write(app: App, client: Tailrace, name: string, pausesMs: readonly number[]): Promise<void> {
  const tracked = app.ledger.track(name);
  tracked.takesProbe = false;
  const { losses } = app.ledger;
  const writer = client.stream(name, { codec: text }).writable({ contextValues: joinable() }).getWriter();
  writer.closed.catch(() => {});
  for (const pauseMs of pausesMs) {
    await writer.write(tracked.send().value);
    if (!app.isQuiet) await app.world.sleep(pauseMs);
  }
  writer.close().catch(() => {});
  await writer.closed;
  // After a loss, the writer may have continued at a lower offset.
  if (app.ledger.losses > losses) return;
  for (const [offset, value] of [...tracked.entries.keys()].entries()) tracked.saw(offset, value);
}
