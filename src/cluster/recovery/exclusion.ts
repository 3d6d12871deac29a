/**
 * Excludes all data folders but those that have answered a survey (`model/epochs.ts`). Otherwise two lost disks could
 * return, form a majority of a stream's old voters, and accept appends beside the recovered copy.
 * @module
 */
import { errorMessageOf } from "../../base/thrown.ts";
import { type Epochs, noEpochs } from "../../model/epochs.ts";
import type { ChosenVoters } from "../../wire/catalogue.ts";
import { revokeVote } from "../changes/voter-changes.ts";
import { type AdminContext, notReady } from "../common/admin-context.ts";
import type { Survey } from "./survey.ts";

const what = "Cannot exclude the lost disks";
const hint = "No stream was changed. Run the command again";

/**
 * Resolves when all surveyed nodes reject the other folders, and the silent nodes have no votes.
 * @param options.knownDisks Those that don't run are recorded, so that later recoveries don't ask for them.
 * @param options.checkLeads Throws if another node may have led the catalogue since the survey.
 * @throws {TailraceError}
 */
export async function excludeAllBut(
  context: AdminContext,
  surveyed: Survey,
  { knownDisks, checkLeads }: { knownDisks: readonly string[]; checkLeads(): void },
): Promise<void> {
  const { meta } = context.streams;
  const index = await context.committed(what, meta.append({ kind: "featureUsed", feature: "branches" }), hint);
  checkLeads();
  // A rebuilt catalogue may repeat indexes.
  const held = [...surveyed.answers.values()].map(({ epochs = noEpochs }) => epochs.held + 1);
  // rule attempt-has-own-epoch: a folder that took part in an aborted attempt must not pass after a later one
  const epoch = Math.max(index, ...held);
  // rule hold-before-require: if the recovery ends between two nodes, one must not exclude the other
  await raiseAll(context, surveyed, { held: epoch, required: 0 });
  await raiseAll(context, surveyed, { held: epoch, required: epoch });

  const { answers, silent } = surveyed;
  const running = new Set([...answers.values()].map(({ disk }) => disk));
  for (const node of silent) if (context.voters().includes(node)) await revokeVote(context, node, true);
  const record = ({ excluded = [], observers = [], ...chosen }: ChosenVoters): ChosenVoters => ({
    ...chosen,
    lostDisks: [...new Set([...chosen.lostDisks, ...knownDisks.filter((disk) => !running.has(disk))])],
    excluded: chosen.removed.filter((node) => excluded.includes(node) || silent.includes(node)),
    observers: observers.filter((node) => !silent.includes(node)),
  });
  await context.committed(what, meta.chooseVoters(record), hint);
}

async function raiseAll({ dependencies }: AdminContext, { answers }: Survey, epochs: Epochs): Promise<void> {
  const nodes = [...answers.keys()];
  const raises = [...answers].map(([node, { disk }]) =>
    dependencies.raiseEpochs(node, { disk, epochs, nodes }).catch((error: unknown) => {
      throw notReady(what, `node "${node}" has not recorded the recovery (${errorMessageOf(error)})`, hint);
    }),
  );
  await Promise.all(raises);
}
