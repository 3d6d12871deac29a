/** The alert for the age of the last backup, whose metrics come from no node. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { recordSuccess } from "../../src/cli/backup/metrics-file.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { complaintsAbout, needsPrometheus, rulesFile } from "./support/prometheus.ts";

const folder = temporaryFolder();
const hourS = 3_600;

test("the alert fires for each backup job that is late or has never succeeded", needsPrometheus, async () => {
  const values: [series: string, value: number][] = [];
  for (const [place, hour] of Object.entries({ late: 1, recent: 10, 'never "\\': 0 })) {
    const file = path.join(folder, "backup.prom");
    await recordSuccess(file, { place }, new Date(hour * hourS * 1000));
    const metrics = fs.readFileSync(file, "utf8");
    assert.deepEqual(complaintsAbout(metrics), []);
    const [, series = "", value] = /^(tailrace.*) (\d+)$/m.exec(metrics) ?? [];
    values.push([series, Number(value)]);
  }
  const cronJobs = { late: [0, 1], recent: [0, 10], never: [0], new: [10], unrelated: [0, 1] };
  for (const [name, [created = 0, succeeded]] of Object.entries(cronJobs)) {
    const labels = `{namespace="n",cronjob="${name}-backup"}`;
    values.push([`kube_cronjob_created${labels}`, created * hourS]);
    if (succeeded) values.push([`kube_cronjob_status_last_successful_time${labels}`, succeeded * hourS]);
    if (name !== "unrelated") values.push([`tailrace_streams_max{namespace="n",job="${name}",pod="${name}-0"}`, 1]);
  }
  const firing = ['{place="late"}', '{place="never \\"\\\\"}', '{cronjob="late-backup"}', '{cronjob="never-backup"}'];
  const expr = 'count by (place, cronjob) (ALERTS{alertname="TailraceBackupOld", alertstate="firing"})';
  const scenario = {
    interval: "5m",
    input_series: values.map(([series, value]) => ({ series, values: `${value}+0x400` })),
    promql_expr_test: [
      { expr, eval_time: "29h", exp_samples: [] },
      { expr, eval_time: "32h", exp_samples: firing.map((labels) => ({ labels, value: 1 })) },
    ],
  };
  const file = path.join(folder, "tests.yaml");
  fs.writeFileSync(file, JSON.stringify({ rule_files: [rulesFile], evaluation_interval: "15m", tests: [scenario] }));
  const { status, stdout, stderr } = spawnSync("promtool", ["test", "rules", file], { encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
});
