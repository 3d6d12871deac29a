/**
 * Checks the user and the resource limits of this process. A node that is started in the same way gets the same user
 * and limits.
 * @module
 */

import { formatBytes, formatCount } from "../../base/units.ts";
import { memoryLimitBytes } from "../../host/memory-limit.ts";
import { readSystemFile } from "../../host/mounts.ts";
import { logSettings } from "../../log/state/settings.ts";
import { diskAdvice } from "../../model/disk-advice.ts";
import { memoryBudgets, neededMemoryBytes } from "../../model/memory-budgets.ts";
import { lackOfMemory } from "../../node/capacity.ts";
import { fewThreads } from "../../node/start-checks.ts";
import type { Settings } from "../settings/schema.ts";
import type { Finding } from "./finding.ts";

/** File descriptors for the journal, the runtime and peer connections. */
export const otherFiles = 2_000;

export function checkProcess(options: Settings): Finding[] {
  return [checkUser(), checkOpenFiles(options), checkFileSize(options), checkMemory(options), checkThreads()];
}

function checkUser(): Finding {
  const uid = process.geteuid?.();
  if (uid !== 0) return { check: "user", status: "ok", message: `The checks ran as user ${uid}` };
  const hint = "A node needs no privileges. Run it as an ordinary user, and run this command as the same user";
  return {
    check: "user",
    status: "warning",
    message: "The checks ran as root, so they can't detect missing permissions",
    hint,
  };
}

function checkOpenFiles({ connectionsMax }: Settings): Finding {
  const check = "open-files";
  const limit = softLimit("Max open files");
  const { segmentHandles } = logSettings();
  const needed = segmentHandles + connectionsMax + otherFiles;
  const hint = `${diskAdvice("EMFILE").todo}. The node needs up to ${formatCount(needed)}`;
  if (limit === undefined) return { check, status: "unknown", message: "/proc doesn't show the limit", hint };
  const message = `The process may open ${formatCount(limit)} files and connections`;
  const finding: Finding = { check, status: "ok", message, measured: { limit, needed } };
  if (limit >= needed) return finding;
  // A limit of `segmentHandles` or less is a problem: with enough segments, the log alone keeps that many files open.
  return { ...finding, status: limit <= segmentHandles ? "problem" : "warning", hint };
}

function checkFileSize({ journalFileBytes, segmentMaxBytes, batchMaxBytes }: Settings): Finding {
  const check = "file-size";
  const limit = softLimit("Max file size");
  const needed = Math.max(journalFileBytes, segmentMaxBytes + batchMaxBytes);
  const hint = `${diskAdvice("EFBIG").todo}. The node needs ${formatBytes(needed)}`;
  if (limit === undefined) return { check, status: "unknown", message: "/proc doesn't show the limit", hint };
  const message = `The size of a file is ${Number.isFinite(limit) ? `limited to ${formatBytes(limit)}` : "not limited"}`;
  return limit >= needed ? { check, status: "ok", message } : { check, status: "problem", message, hint };
}

function softLimit(name: string): number | undefined {
  const [, limit] = new RegExp(`^${name} +(\\S+)`, "m").exec(readSystemFile("/proc/self/limits") ?? "") ?? [];
  if (limit === undefined) return undefined;
  return limit === "unlimited" ? Number.POSITIVE_INFINITY : Number(limit);
}

function checkMemory({
  appendQueueMaxBytes,
  answersMaxBytes,
  archiveCacheBytes,
  streamsMax,
  peerListen,
}: Settings): Finding {
  const streams = { streamsMax, isInCluster: peerListen !== undefined };
  const limitBytes = memoryLimitBytes();
  const budgets = { ...memoryBudgets(limitBytes, streams), appendQueueMaxBytes, answersMaxBytes, archiveCacheBytes };
  const neededBytes = neededMemoryBytes(budgets, streams);
  const [limit, needed] = [limitBytes, neededBytes].map(formatBytes);
  const message = `The node has ${limit} of memory, and needs about ${needed} when its queues are full`;
  const finding: Finding = { check: "memory", status: "ok", message, measured: { limitBytes, neededBytes } };
  const lack = lackOfMemory(budgets, streams, limitBytes);
  return lack === undefined ? finding : { ...finding, status: "warning", hint: lack.todo };
}

function checkThreads(): Finding {
  const few = fewThreads();
  if (few === undefined) return { check: "threads", status: "ok", message: "There are enough threads for file I/O" };
  return { check: "threads", status: "warning", message: few.why, hint: few.todo };
}
