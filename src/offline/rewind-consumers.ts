/**
 * The step of a repair that moves consumers back to the ends of their streams. It precedes the truncations and the
 * changes of voters, so a repair that is killed and run again doesn't miss it.
 * @module
 */

import { concurrently } from "../base/concurrently.ts";
import { counted } from "../base/units.ts";
import { ConsumersSeen, type NewEnds } from "../consumer/rewind.ts";
import { stateless } from "../log/state/log-state.ts";
import type { DataFolder } from "../log/state/types.ts";
import { consumersName } from "../model/stream-name.ts";
import { isOwnLog } from "../wire/own-log.ts";
import { metaGroup } from "./check/streams-seen.ts";
import type { RepairPlan } from "./repair-plan.ts";
import { visitFrom } from "./visit-log.ts";

/** Concurrent appends share a sync. */
const appendsAtOnce = 100;

/** The id of `_consumers`. Undefined if there never was a consumer. */
export function consumersIdOf(plan: RepairPlan): number | undefined {
  return streamIdsOf(plan).findLast((id) => plan.checked.names.of(id) === consumersName);
}

/** `_consumers` must be intact. Returns the lines to print. */
export async function rewindConsumers(folder: DataFolder, plan: RepairPlan): Promise<string[]> {
  const id = consumersIdOf(plan);
  // With observers, the ends are not known yet. The cluster moves the consumers back.
  if (id === undefined || !isOwn(folder, plan, id) || plan.observers.length > 0) return [];
  const log = folder.log(id);
  if (log === undefined) return [];
  // Keeps the objects of a packed log.
  log.attach({ ...stateless });
  const seen = new ConsumersSeen(endsOf(folder, plan));
  await visitFrom(log, log.base.index, seen);
  const rewinds = seen.rewinds();
  await concurrently(rewinds, appendsAtOnce, (batch) => log.append({ ...batch, freesSpace: true }));
  if (rewinds.length === 0) return [];
  return [`cursors, groups and subscriptions: ${counted(rewinds.length, "position")} moved back from lost offsets`];
}

function streamIdsOf({ checked, logs }: RepairPlan): number[] {
  return [...new Set([...checked.names.catalogue.keys(), ...logs.map(({ log }) => log.known.group)])];
}

/** Whether no other node has a say in a stream after the repair. The catalogue decides for a stream without a log. */
export function isOwn(folder: DataFolder, { kind, formerDisks }: RepairPlan, id: number): boolean {
  const log = folder.peek(id) ?? folder.peek(metaGroup);
  return kind === "new cluster" || (log !== undefined && isOwnLog(log, [folder.diskId, ...formerDisks]));
}

export function keptEndOf(plan: RepairPlan, id: number, kept: number | undefined): number {
  return kept ?? plan.checked.names.stream(id)?.creation.startOffset ?? 0;
}

function endsOf(folder: DataFolder, plan: RepairPlan): NewEnds {
  const kept = new Map(plan.logs.map(({ log, end }) => [log.known.group, end?.offset]));
  const own = streamIdsOf(plan).filter((id) => id !== metaGroup && isOwn(folder, plan, id));
  // A log that keeps its close has lost no record. A subscription that has delivered the close is one beyond its end.
  const open = own.filter((id) => kept.get(id) === undefined || !plan.checked.names.closed.has(id));
  return new Map(open.map((id) => [id, keptEndOf(plan, id, kept.get(id))]));
}
