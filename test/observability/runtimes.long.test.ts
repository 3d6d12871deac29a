/** The metrics of real processes, on each runtime. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { withClient } from "../../src/cli/common/connection.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { Metrics } from "../support/metrics.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";
import { needsMounts, withControlGroups } from "./support/control-groups.ts";
import { complaintsAbout, needsPrometheus } from "./support/prometheus.ts";

const timeout = 240_000;
const folder = temporaryFolder();

describe("metrics on each runtime", {
  ...needsPrometheus,
  ...needsMounts,
  ...unless(hasDeno, "there is no Deno"),
}, () => {
  before(() => compileForNode(), { timeout });
  after(removeCompiled);

  for (const { runtime, program } of runtimePrograms) {
    test(`${runtime}: a node measures stalls, open files and its memory limit`, { timeout }, async () => {
      const groups = path.join(folder, `${runtime}-cgroup`);
      fs.mkdirSync(path.join(groups, "memory"), { recursive: true });
      await withCluster(
        { nodes: 1, standalone: true, program: withControlGroups(groups, program) },
        async (cluster) => {
          const node = cluster.node("a");
          const scrape = () => Metrics.of(node.url);
          await use(node.url);
          assert.deepEqual(complaintsAbout(await (await fetch(`${node.url}/metrics`)).text()), []);

          const delays = "tailrace_event_loop_delay_seconds";
          await until(async () => (await scrape()).get(`${delays}_bucket{le="0.01"}`) > 0);
          const calm = await scrape();
          node.pause();
          await new Promise((resolve) => setTimeout(resolve, 1_500));
          node.resume();
          await until(async () => {
            const since = (await scrape()).since(calm);
            return since.get(`${delays}_bucket{le="30"}`) > since.get(`${delays}_bucket{le="1"}`);
          });

          const open = () => net.connect(Number(new URL(node.url).port), "127.0.0.1").on("error", () => {});
          const sockets = Array.from({ length: 50 }, open);
          await until(async () => (await scrape()).since(calm).get("process_open_fds") >= 40);
          for (const socket of sockets) socket.destroy();
          const limits = fs.readFileSync(`/proc/${node.pid}/limits`, "utf8");
          assert.equal(`${calm.get("process_max_fds")}`, /Max open files +(\d+)/.exec(limits)?.[1]);

          const hasVersion1 = /^\d+:memory:/m.test(fs.readFileSync("/proc/self/cgroup", "utf8"));
          fs.writeFileSync(path.join(groups, "memory.max"), "max\n");
          assert.ok((await scrape()).get("tailrace_memory_limit_bytes") > calm.get("process_resident_memory_bytes"));
          const files = ["memory.max", ...(hasVersion1 ? ["memory/memory.limit_in_bytes"] : [])];
          for (const [at, file] of files.entries()) {
            fs.writeFileSync(path.join(groups, file), `${(900 - at) << 20}\n`);
            assert.equal((await scrape()).get("tailrace_memory_limit_bytes"), (900 - at) << 20);
          }
        },
      );
    });
  }

  test("promtool accepts the metrics of a cluster with a node on each", { timeout }, async () => {
    await withCluster({ nodes: runtimePrograms }, async ({ nodes }) => {
      for (const { url } of nodes) await use(url);
      for (const { url } of nodes) assert.deepEqual(complaintsAbout(await (await fetch(`${url}/metrics`)).text()), []);
    });
  });
});

/** Makes the series that only exist after some use. */
async function use(url: string): Promise<void> {
  await withClient(url, async ({ log, consumers }) => {
    await log.append({ stream: "s", records: [{}] });
    await consumers.commitCursor({ stream: "s", cursor: "c" });
    await consumers.setGroup({ stream: "s", group: "g" });
  });
}
