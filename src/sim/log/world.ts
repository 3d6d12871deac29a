import type { Clock } from "../../host/clock.ts";
import type { Hash } from "../../host/hash.ts";
import { BatchRejectedError } from "../../log/format/stored-batch.ts";
import type { DataFolder } from "../../log/state/types.ts";
import { DiskError, NoSpaceError } from "../../model/disk-errors.ts";
import { TailraceError } from "../../model/errors.ts";
import { Broken } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import type { SimDisk } from "../storage/disk.ts";
import type { Coverage } from "./coverage.ts";
import type { GroupModel, Stage } from "./model.ts";
import type { LogPlan } from "./plan.ts";

/** Shared by the processes of a run. */
export interface LogWorld {
  readonly seed: number;
  readonly disk: SimDisk;
  readonly plan: LogPlan;
  readonly coverage: Coverage;
  readonly hash: Hash;
  readonly groups: Map<number, GroupModel>;
  /** Receives every event as a line. */
  readonly trace: ((line: string) => void) | undefined;
  lastGroup: number;
  lastAppend: number;
  /** Corruption that the next startup will encounter. */
  planted: PlantedCorruption | undefined;
  /** The data folder was opened successfully before. */
  isMade: boolean;
}

/** Shared by all work in one process. */
export interface ProcessContext {
  readonly world: LogWorld;
  readonly folder: DataFolder;
  readonly clock: Clock;
  /** For random choices outside of steps. */
  readonly random: SimRandom;
  /** A write or sync has failed, so the outcome of operations in flight is unknown. */
  readonly hasFailed: () => boolean;
  /** Runs work in the background. If it fails, the run fails. */
  readonly spawn: (work: Promise<void>) => void;
  /** Resolves when no background work is left. */
  readonly quiet: () => Promise<void>;
  readonly sleep: (ms: number) => Promise<void>;
}

/** The groups that are at one of these stages. */
export function* groupsAt(world: LogWorld, ...stages: readonly Stage[]): Generator<GroupModel> {
  for (const model of world.groups.values()) if (stages.includes(model.stage)) yield model;
}

/**
 * Classifies a failed request by its error: the request had no effect, its outcome is unknown, or files are corrupt.
 * @throws {Broken} if the error is not allowed here.
 */
export function outcomeOf(
  error: unknown,
  what: string,
  { world, hasFailed }: Pick<ProcessContext, "world" | "hasFailed">,
  model: GroupModel,
): "rejected" | "unknown" | "corrupt" {
  if (error instanceof DiskError && hasFailed()) return "unknown";
  if (error instanceof BatchRejectedError) return "rejected";
  if (error instanceof NoSpaceError) {
    world.disk.count(`rejected: ${error.code ?? "no space"}`);
    return "rejected";
  }
  if (error instanceof TailraceError && error.reason === "damaged") {
    if (model.isCorrupted) return "corrupt";
  } else if (error instanceof TailraceError) {
    world.disk.count(`rejected: ${error.facts.limit?.name ?? error.reason}`);
    return "rejected";
  }
  throw error instanceof Broken ? error : new Broken(`${what}: ${error instanceof Error ? error.stack : error}`);
}

/** Corruption that was planted. */
export interface PlantedCorruption {
  readonly path: string;
  readonly what: string;
  /** Whether every attempt to open the data folder must fail. */
  readonly failsStart: boolean;
  /** Restores the original content. */
  readonly undo: () => void;
}
