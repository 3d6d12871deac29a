/**
 * Keeps the file `members` up to date (`log/members-file.ts`).
 * @module
 */
import { every } from "../../base/every.ts";
import { systemHash } from "../../host/hash.ts";
import { isDiskFailure } from "../../log/disk/files.ts";
import { readMembers, writeMembers } from "../../log/members-file.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import type { Routing } from "./route.ts";

const checkIntervalMs = 500;

export function recordMembers({ options, node, clusterId, membership, driver, logs, streams }: Routing): void {
  const { host, dataFolder, logger, fault, disposal } = options;
  let recorded: string | undefined;
  let hasWarned = false;
  let writing = Promise.resolve();
  const record = async () => {
    // A catalogue that is catching up passes through the members of long ago.
    if (!logs.isCatalogueCurrent) return;
    const observers = streams.catalogue.facts.chosen.observers?.filter((other) => other !== node) ?? [];
    const isSoleVoter = driver.group(metaGroup)?.isSoleVoter === true && membership.otherVoters().length === 0;
    const members = { clusterId, isSoleVoter, observers };
    recorded ??= JSON.stringify(await readMembers(host.disk, dataFolder, systemHash));
    if (recorded === JSON.stringify(members)) return;
    await writeMembers(host.disk, dataFolder, systemHash, members);
    recorded = JSON.stringify(members);
  };
  const failed = (err: unknown) => {
    if (!isDiskFailure(err)) return fault.raise(err);
    if (!hasWarned) logger.warn({ err }, "Cannot record the cluster's members in the data folder");
    hasWarned = true;
  };
  const check = () => {
    writing = writing.then(record).catch(failed);
    return writing;
  };
  const timer = every(host.clock, checkIntervalMs, check, { startsNow: true });
  // A new voter is recorded before it has caught up, and so before it gets its vote.
  const stopChanges = membership.onChange(check);
  disposal.defer("streams", async () => {
    stopChanges();
    timer.cancel();
    await writing;
  });
}
