/**
 * `tailrace archive adopt`.
 * @module
 */
import { type StrandedRun, strandedHint } from "../../archive/stranded.ts";
import { shellWord } from "../../base/shell-word.ts";
import { counted } from "../../base/units.ts";
import { type Loss, newPlanHint, whyBeyondPlan } from "../../model/loss-plan.ts";
import type { CommandClient } from "../common/connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { onOneLine } from "../common/one-line.ts";
import { printResult } from "../common/output.ts";
import { type PlanOptions, printPreview, readPlan, savePlan } from "../common/plan-file.ts";
import { withArchive } from "./call.ts";
import { reportStranded } from "./stranded.ts";

interface AdoptOptions extends ClientOptions, PlanOptions {
  readonly prefix: string;
  readonly force?: boolean;
  readonly acceptLoss?: boolean;
}

export function adoptArchive(options: AdoptOptions): Promise<void> {
  const { server, force = false } = options;
  const plan = options.plan === undefined ? undefined : readPlan(options.plan, "archive adopt");
  const acceptLoss = options.acceptLoss === true || plan !== undefined;
  return withArchive(server, async (archive, client) => {
    if (options.savePlan !== undefined) return await planAdoption(client, options, options.savePlan);
    if (plan && plan.subject !== (await clusterIdOf(client)))
      throw new CommandError(`Cannot adopt the archive: the plan is for another cluster. ${newPlanHint}.`);
    const { location, adopted, previousClusterId } = await archive.adoptArchive({ force });
    if (adopted) {
      const previous = previousClusterId === "" ? "any other cluster that uses it" : `cluster ${previousClusterId}`;
      notice(
        `${previous} must stay stopped. After one or two --archive-sweep-interval, this cluster deletes from the archive ` +
          "all records that it has trimmed, and all streams that it lacks because they were deleted. If the location is a copy, it may be " +
          'older than the cluster: run "tailrace archive check" before you delete the original.',
      );
    }
    const { runs: stranded, outcome } = await reportStranded(client, options.prefix);
    const line = `${adopted ? "adopted" : "this cluster already owns"} the archive at ${onOneLine(location)}`;
    await printResult(
      options,
      { location, adopted, previousClusterId: previousClusterId || undefined, stranded },
      line,
    );
    if (acceptLoss && outcome !== "complete")
      throw new CommandError(
        "Nothing is discarded, because not all stranded objects are known. Run the command again.",
      );
    const why = plan && whyBeyondPlan(plan.losses, stranded.map(lossOf));
    if (why !== undefined) throw new CommandError(`Nothing is discarded, because ${why}. ${newPlanHint}.`);
    if (stranded.length === 0) return;
    if (acceptLoss) await archive.adoptArchive({ acceptLoss });
    notice(acceptLoss ? "The next sweep deletes these objects, unless a backup holds them." : `${strandedHint}.`);
  });
}

async function planAdoption(client: CommandClient, options: AdoptOptions, to: string): Promise<void> {
  const { runs: stranded, outcome } = await reportStranded(client, options.prefix);
  if (outcome !== "complete")
    throw new CommandError("No plan was saved, because not all stranded objects are known. Run the command again.");
  const subject = await clusterIdOf(client);
  const file = await savePlan(to, { command: "archive adopt", subject, lostNodes: [], losses: stranded.map(lossOf) });
  const objects = counted(stranded.flatMap(({ keys }) => keys).length, "stranded object");
  const command = `tailrace archive adopt${options.force ? " --force" : ""} --plan ${shellWord(file)}`;
  const text = `Nothing was changed. Next: to adopt the archive, and let the sweep delete ${objects}, run "${command}"`;
  await printPreview(options, [{ stranded }], text);
}

async function clusterIdOf({ cluster }: CommandClient): Promise<string> {
  return (await cluster.getServers({ namesMax: 1 })).cluster?.id ?? "";
}

function lossOf({ streamId, name, startOffset, endOffset }: StrandedRun): Loss {
  return { id: streamId, stream: name, from: startOffset, to: endOffset };
}
