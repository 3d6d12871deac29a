/**
 * A plan lists the records that a command may lose. An operator consents to the plan, and the command then loses
 * nothing else. A plan is no hash of the state: streams that expire or recover meanwhile don't void it.
 * @module
 */

/** A range of a stream's records. */
export interface Loss {
  readonly id: number;
  readonly stream: string;
  readonly from: number;
  /** Exclusive. Absent for all later records. */
  readonly to?: number;
  /** The term of the last batch that is kept. A copy of another term may have other records below `from`. */
  readonly term?: number;
}

export interface LossPlan {
  readonly command: "cluster recover" | "repair" | "repair --alone" | "restore" | "archive adopt";
  /** The id of the cluster or the disk, or the name of the backup with the flags that choose its streams. */
  readonly subject: string;
  /** The nodes whose disks are given up. */
  readonly lostNodes: readonly string[];
  readonly losses: readonly Loss[];
  /** Rises with each repair of the folder, or each recovery of the cluster. So it shows whether the plan was carried out. */
  readonly epoch?: number | undefined;
}

export const newPlanHint = "Save a new plan with --save-plan, and check it";

export function compareObserversHint(observers: string): string {
  return `Observers copy every stream, so the folder of ${observers} may have more records: compare with "tailrace inspect DIR"`;
}

export const otherFoldersHint =
  'Streams that start empty may be intact in other folders, even in repaired ones: see "Get streams from another folder" in docs/reference/data-folders.md';

/** No command reads `aside/`, but it may be the last place that has the records. */
export const earlierRepairHint =
  "If another node's folder was repaired before, keep its aside/: it may have records that this repair loses";

const namedMax = 3;

/** The losses that the planned ones don't include. */
export function beyondPlan<T extends Loss>(planned: readonly Loss[], losses: readonly T[]): T[] {
  const byId = new Map<number, Loss[]>();
  for (const loss of planned) byId.set(loss.id, [...(byId.get(loss.id) ?? []), loss]);
  return losses.filter((loss) => !byId.get(loss.id)?.some((allowed) => includes(allowed, loss)));
}

function includes(allowed: Loss, { from, to = Number.POSITIVE_INFINITY, term }: Loss): boolean {
  // rule plan-allows-smaller-loss
  return allowed.from <= from && to <= (allowed.to ?? to) && allowed.term === term;
}

/** Says why a plan doesn't allow these losses. Undefined if it does. */
export function whyBeyondPlan(planned: readonly Loss[], losses: readonly Loss[]): string | undefined {
  const excess = beyondPlan(planned, losses);
  if (excess.length === 0) return undefined;
  const named = excess.slice(0, namedMax).map((loss) => `${lossWords(loss)} of ${JSON.stringify(loss.stream)}`);
  const more = excess.length > namedMax ? `, and ${excess.length - namedMax} more` : "";
  return `it would now lose records that the plan doesn't list: ${named.join(", ")}${more}`;
}

export function lossWords({ from, to }: Pick<Loss, "from" | "to">): string {
  if (to !== undefined) return `offsets ${from} to ${to - 1}`;
  return from === 0 ? "all records" : `records from offset ${from} on`;
}
