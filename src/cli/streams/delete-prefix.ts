/**
 * `tailrace streams rm --prefix`. Results go to standard output, and the plan, the question and the progress to
 * standard error.
 * @module
 */
import * as readline from "node:readline";
import { counted, formatBytes, formatCount } from "../../base/units.ts";
import { checkedPrefix, deleteUnder, streamsToDelete } from "../../client/delete-prefix.ts";
import type { NodeClient } from "../../client/index.ts";
import { encodeName } from "../../model/name-segment.ts";
import { toPosition } from "../../wire/position.ts";
import { withCluster } from "../common/cluster-connection.ts";
import { pagesOf } from "../common/connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes, OutputClosedError } from "../common/exit.ts";
import { notice, writeError } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";

interface PrefixOptions extends ClientOptions {
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

const shownNamesMax = 20;
const listingNoticeMs = 10_000;
const progressEveryMs = 2_000;

export async function deleteStreamsUnder(pattern: string, options: PrefixOptions): Promise<void> {
  const prefix = prefixOf(pattern);
  exitOnSignals();
  const slow = `still listing ${prefix}*, which needs a majority of the nodes. Nothing is deleted yet: see "tailrace cluster status"`;
  const listed = { count: 0, shown: -1 };
  const timer = setInterval(() => {
    const { count, shown } = listed;
    if (count !== shown)
      notice(count === 0 ? slow : `listed ${counted(count, "stream")} so far. Nothing is deleted yet`);
    listed.shown = count;
  }, listingNoticeMs);
  const planning = withCluster(options.server, (client) => showPlan(client, prefix, options, listed));
  const total = await planning.finally(() => clearInterval(timer));
  if (options.dryRun) return;
  if (total > 0 && !options.yes) await confirm(total);
  await withCluster(options.server, async (client) => {
    if (total > 0) await deleteAll(client, prefix, total, options);
    await noticeSubscriptions(client, prefix);
  });
}

function prefixOf(pattern: string): string {
  try {
    return checkedPrefix(pattern);
  } catch {
    throw new CommandError(
      `cannot delete the prefix ${JSON.stringify(pattern)}: ${whyInvalid(pattern)}.`,
      exitCodes.usage,
    );
  }
}

function whyInvalid(pattern: string): string {
  if (/^\*?$/.test(pattern)) return "it would match all streams. Give a prefix such as users/alice/";
  if (pattern.startsWith("_")) return "system streams can't be deleted";
  if (/^[\w./-]*[\w.-]$/.test(pattern))
    return `it would also match ${pattern}2/. Write ${pattern}/, or '${pattern}*' if you mean all such names`;
  return `no stream can have such a name${encodingHint(pattern)}`;
}

function encodingHint(prefix: string): string {
  const encoded = prefix.replace(/(?<=\/)[^/*{}]+(?=\/|$)/g, (segment) => encodeName(segment));
  return encoded === prefix ? "" : `. If it has a user's id that is not encoded yet, write ${encoded}`;
}

/** Returns the number of streams. */
async function showPlan(
  client: NodeClient,
  prefix: string,
  options: PrefixOptions,
  listed: { count: number },
): Promise<number> {
  // The later calls would retry a wrong address for a minute.
  await client.access.getCaller({});
  const names: string[] = [];
  let bytes = 0n;
  for await (const streams of streamsToDelete(client, prefix)) {
    for (const { name, id, archive, storedBytes } of streams) {
      if (++listed.count <= shownNamesMax) names.push(name);
      bytes += archive?.totalBytes ?? storedBytes;
      if (options.dryRun)
        await printResult(options, { name, id: toPosition(id, "id"), dryRun: true }, `would delete ${name}`);
    }
  }
  const { count } = listed;
  if (count === 0) notice(`no stream begins with ${prefix}${encodingHint(prefix)}`);
  else notice(`${prefix}* has ${counted(count, "stream")} with ${formatBytes(Number(bytes))}`);
  if (!options.dryRun) showNames(names, count);
  return count;
}

function showNames(names: readonly string[], count: number): void {
  for (const name of names) writeError(`  ${name}\n`);
  if (count > names.length) writeError(`  and ${formatCount(count - names.length)} more\n`);
}

async function confirm(total: number): Promise<void> {
  if (!process.stdin.isTTY || !process.stderr.isTTY)
    throw new CommandError("nothing was deleted: there is no terminal to ask on. Add --yes.", exitCodes.usage);
  writeError(`Delete ${counted(total, "stream")}, and any that appear meanwhile? This can't be undone. [y/N]\n`);
  const lines = readline.createInterface({ input: process.stdin, terminal: false });
  const answer = await new Promise<string>((resolve) => lines.once("line", resolve).once("close", () => resolve("")));
  lines.close();
  if (!/^y(es)?$/i.test(answer.trim())) throw new CommandError("nothing was deleted.");
}

async function deleteAll(client: NodeClient, prefix: string, total: number, options: PrefixOptions): Promise<void> {
  let count = 0;
  const progress = () => `deleted ${formatCount(count)} of ${counted(Math.max(total, count), "stream")}`;
  const timer = setInterval(() => notice(progress()), progressEveryMs);
  try {
    const { forks } = await deleteUnder(client, prefix, {
      async onDeleted({ name, streamId }) {
        count++;
        if (options.json) await printResult(options, { name, id: toPosition(streamId, "id") }, "");
      },
    });
    if (!options.json)
      await printResult(options, {}, `deleted ${counted(count, "stream")}: none is left in ${prefix}*`);
    if (forks.length > 0) notice("these forks outside the prefix keep their copies of the records:");
    for (const name of forks) writeError(`  ${name}\n`);
  } catch (error) {
    notice(`${progress()}, and some may be left. Run the command again to continue`);
    // Other commands end successfully when their reader leaves.
    throw error instanceof OutputClosedError ? new CommandError("standard output was closed.") : error;
  } finally {
    clearInterval(timer);
  }
}

/** A subscription belongs to a pattern, so it outlives its streams. */
async function noticeSubscriptions({ push }: NodeClient, prefix: string): Promise<void> {
  try {
    for await (const { subscriptions } of pagesOf((pageToken) => push.listSubscriptions({ pageToken }))) {
      for (const { name, streams } of subscriptions) {
        if (streams.startsWith(prefix))
          notice(`the subscription to ${streams} stays. Delete it with "tailrace push rm ${name}"`);
      }
    }
  } catch {
    notice('cannot tell whether subscriptions name the prefix. Check with "tailrace push ls"');
  }
}
