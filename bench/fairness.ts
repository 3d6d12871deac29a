/**
 * `npm run bench -- fairness`: the delays of one user's chat and reads, alone and beside each flood of another user.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, type Tailrace } from "../src/client/index.ts";
import { startFlood } from "../test/overload/support/flooder.ts";
import { floods, greedyUser, prepareFloods } from "../test/overload/support/floods.ts";
import { askInNewChat, startGuideCluster } from "../test/support/guide-cluster.ts";
import { until } from "../test/support/until.ts";
import { chosen } from "./chosen.ts";
import { percentiles } from "./cluster/load.ts";
import { threeNodes } from "./cluster/setups.ts";
import { machineFacts } from "./peers/machine.ts";

interface Options {
  readonly seconds: number;
  /** Parts of the names of the floods to run. */
  readonly loads: readonly string[] | undefined;
  readonly servers: readonly string[] | undefined;
}

const user = "modest";
const notes = `users/${user}/notes`;
const addedMaxMs = 50;
const rampMs = 1_000;
const readPauseMs = 50;

export async function benchFairness(parent: string, options: Options): Promise<void> {
  const names = Object.keys(floods);
  const unknown = options.loads?.find((word) => !names.some((name) => name.includes(word)));
  if (unknown !== undefined) throw new Error(`--loads has no "${unknown}". Choose words from: ${names.join("; ")}`);
  for (const [fact, value] of Object.entries(await machineFacts(parent, 1))) console.log(`${fact}: ${value}`);
  for (const limits of chosen("servers", { guide: "guide", unlimited: "unlimited" }, options.servers)) {
    console.log(`\nLimits of users: ${limits}. Delays in ms, as median / highest.`);
    const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
    await measureAll(folder, limits === "guide", options).finally(() => fs.rmSync(folder, { recursive: true }));
  }
}

async function measureAll(folder: string, limitsUsers: boolean, { seconds, loads }: Options): Promise<void> {
  await using guide = await startGuideCluster({ ...threeNodes, folder, limitsUsers });
  const { backend, cluster } = guide;
  await using page = connect(cluster.urls, { token: await guide.tokenOf(user) });
  await prepareFloods(backend);
  await page.services.log.append({ stream: notes, records: [{}] });
  await measure(backend, page, seconds);
  const alone = await measure(backend, page, seconds);
  console.log(`${"alone".padEnd(48)} ${alone.text}`);
  for (const name of Object.keys(floods).filter((each) => loads?.some((part) => each.includes(part)) ?? true)) {
    const before = await guide.total("tailrace_reelections_total");
    await using flood = await startFlood({ flood: name, urls: cluster.urls, token: await guide.tokenOf(greedyUser) });
    await until(async () => Object.keys((await flood.progress()).statuses).length > 0);
    await sleep(rampMs);
    const { tokenMs, readMs, text } = await measure(backend, page, seconds);
    const elections = (await guide.total("tailrace_reelections_total")) - before;
    const isMet = Math.max(tokenMs - alone.tokenMs, readMs - alone.readMs) <= addedMaxMs && elections === 0;
    const statuses = JSON.stringify((await flood.progress()).statuses);
    console.log(`${name.padEnd(48)} ${text}  ${elections} elections  ${isMet ? "met" : "MISSED"}  ${statuses}`);
    if (!isMet) process.exitCode = 1;
  }
}

async function measure(backend: Tailrace, page: Tailrace, seconds: number) {
  const [{ delaysMs: tokens }, reads] = await Promise.all([
    askInNewChat({ backend, page, user, tokens: Math.ceil(60 * seconds) }),
    readDelays(page, performance.now() + 1_000 * seconds),
  ]);
  const median = (values: number[]) => percentiles(values).p50Ms;
  const shown = (values: number[]) => `${median(values).toFixed(0)} / ${Math.max(...values).toFixed(0)}`.padEnd(11);
  return { tokenMs: median(tokens), readMs: median(reads), text: `token ${shown(tokens)} read ${shown(reads)}` };
}

async function readDelays({ services }: Tailrace, endMs: number): Promise<number[]> {
  const delaysMs: number[] = [];
  for (let beginMs = performance.now(); beginMs < endMs; beginMs = performance.now()) {
    await services.log.read({ stream: notes, start: { at: { case: "offset", value: 0n } } });
    delaysMs.push(performance.now() - beginMs);
    await sleep(readPauseMs);
  }
  return delaysMs;
}
