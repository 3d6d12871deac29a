/** Answers with a writer timeout. A live writer that can reach a majority is never abandoned, and a dead one always is. */
import { text } from "../../../client/index.ts";
import type { App, Workload } from "../app.ts";

const writerTimeoutMs = 10_000;

export default {
  start(app) {
    const orphans: string[] = [];
    let count = 0;
    for (let lane = 0; lane < 2; lane++) app.repeat(2_000, () => write(app, `answers/${count++}`));
    app.repeat(30_000, async () => {
      const name = `answers/${count++}`;
      await app.client.stream(name, { codec: text, writerTimeoutMs }).append("the writer dies");
      orphans.push(name);
    });
    return () =>
      app.eventually("a dead writer's stream stays open", async () => {
        const described = await Promise.all(orphans.map((name) => app.client.stream(name).describe()));
        return orphans.find((_, at) => described[at]?.closed === false);
      });
  },
} satisfies Workload;

async function write(app: App, name: string): Promise<void> {
  const { client, cluster, ledger, random, world } = app;
  const tracked = ledger.track(name);
  tracked.takesProbe = false;
  const [beginMs, losses] = [world.nowMs, ledger.losses];
  const writer = client.stream(name, { codec: text, writerTimeoutMs }).writable().getWriter();
  writer.closed.catch(() => {});
  try {
    for (let left = random.between(3, 12); left > 0 && !app.isQuiet; left--) {
      await writer.write(tracked.send().value);
      await world.sleep(random.chance(0.1) ? 1.5 * writerTimeoutMs : random.skewed(20, 2_000));
    }
    // `close` has an error of its own for a writer that has failed.
    writer.close().catch(() => {});
    await writer.closed;
  } catch (error) {
    // A node that is the stream's only voter goes on without the clients that can't reach it.
    const hadOneVoter = cluster.soleVoterAtMs >= beginMs || ledger.losses > losses;
    const wasCutOff = hadOneVoter && cluster.clientsCutUntilMs >= beginMs;
    if (app.tolerate(error).closeReason !== "abandoned" || wasCutOff) return;
    throw new Error(`a live writer is abandoned\n  "${name}", which began at ${Math.round(beginMs)} ms`);
  }
  for (const [offset, value] of [...tracked.entries.keys()].entries()) tracked.saw(offset, value);
}
