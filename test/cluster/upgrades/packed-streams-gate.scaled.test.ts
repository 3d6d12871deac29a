/** The gate `packed_streams`, with a folder of release 0.4.0. The long tier fills it up to its former limit. */

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { checkSample, createIdle } from "../../../bench/lifecycle/idle-load.ts";
import { SmallVolume } from "../../durability/support/small-volume.ts";
import { runCli } from "../../support/cli.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { isLong, longTest } from "../../support/long.ts";
import { hasTable, tinyThresholdsProgram } from "../../support/many-streams.ts";
import { cliCommand } from "../../support/node-process.ts";
import { fifthReleasedCommit, needsRelease } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { metricAt } from "../support/dormancy.ts";

const options = { timeout: isLong ? 1_800_000 : 300_000, ...needsRelease(fifthReleasedCommit) };
const promise = "upgrades without a larger journal, and can go back until it passes its former limit";
const volume = SmallVolume.mount(1e9);
const mounts = unless(typeof volume !== "string", `cannot mount a volume: ${volume}`);

test(`a folder on a volume of 1 GB ${promise}`, { ...options, ...mounts }, async () => {
  assert.ok(volume instanceof SmallVolume);
  await checkUpgrade(volume.folder, isLong ? 10_000 : 40, []);
});

longTest(`a folder with 60,000 streams ${promise}`, options, async () => {
  await checkUpgrade(temporaryFolder(), 60_000, ["--streams-max", "60000"]);
});

async function checkUpgrade(folder: string, streams: number, limit: readonly string[]): Promise<void> {
  const released = releasedProgram(fifthReleasedCommit);
  const withoutLimit = ["--overload-delay-ms", "none"];
  const args = [...withoutLimit, ...limit];
  await using cluster = await startCluster({ nodes: 1, standalone: true, folder, program: released, args });
  const node = cluster.node(0);
  await createIdle([node], 0, streams - 2);
  const journalBytes = await metricAt(node, "tailrace_journal_max_bytes");

  await node.restart({ program: cliCommand });
  await createIdle([node], streams - 2, streams - 1);
  await checkSample(node, streams - 1);
  assert.equal(await metricAt(node, "tailrace_journal_max_bytes"), journalBytes);

  await node.restart({ program: released });
  await createIdle([node], streams - 1, streams);
  await checkSample(node, streams);

  // More than fill half of a snapshot of the journal.
  const beyond = 2 * streams;
  await node.restart({ program: isLong ? cliCommand : tinyThresholdsProgram, args: withoutLimit });
  await createIdle([node], streams, beyond);
  await until(() => hasTable(node.data));
  // Without --streams-max, it may be smaller.
  assert.ok((await metricAt(node, "tailrace_journal_max_bytes")) <= journalBytes);
  await node.end("SIGTERM");

  const before = contentsOf(node.data);
  await assert.rejects(node.restart({ program: released, args }), /newer version/);
  const repair = await runCli("", ["repair", node.data], undefined, released);
  assert.match(`${repair.code} ${repair.stdout}${repair.stderr}`, /^[1-9].*newer version/s);
  assert.deepEqual(contentsOf(node.data), before);

  await node.restart({ program: cliCommand, args: withoutLimit });
  await checkSample(node, beyond);
}

/** A hash of each file, except for the lock. */
function contentsOf(data: string): Record<string, string> {
  const files = fs.readdirSync(data, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
  const paths = files.filter(({ name }) => name !== "lock").map(({ parentPath, name }) => path.join(parentPath, name));
  return Object.fromEntries(
    paths.map((file) => [file, createHash("sha1").update(fs.readFileSync(file)).digest("hex")]),
  );
}
