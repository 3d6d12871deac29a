/**
 * The stage that creates cursors, consumer groups and push. They are idle until the node leads `_consumers`.
 * @module
 */

import { ConsumerLog, type ConsumerLogOptions } from "../consumer/consumer-log.ts";
import { Cursors } from "../consumer/cursors.ts";
import { ConsumerGroups } from "../consumer/groups.ts";
import { Receivers } from "../consumer/receivers.ts";
import { RequestShares } from "../consumer/request-shares.ts";
import type { MemoryBudgets } from "../model/memory-budgets.ts";
import { Push } from "../push/push.ts";
import { PushOwners } from "../server/service/auth/push-owners.ts";
import { type ApiContext, type Consumers, servingState } from "../server/service/context.ts";
import type { Streams } from "../stream/types.ts";

interface Dependencies extends Pick<ApiContext, "state" | "limits" | "clock" | "random" | "agreedMicros"> {
  readonly budgets: MemoryBudgets;
  /** The time by which records are due. Default: that of `clock`. */
  readonly time?: ConsumerLogOptions["time"];
}

export function createConsumers(
  { state, limits, clock, random, agreedMicros, budgets, time }: Dependencies,
  { permissions, openCalls, callers }: Pick<ApiContext, "permissions" | "openCalls" | "callers">,
): Consumers {
  const isDeleted = (id: number) => {
    const now = state();
    return now.kind === "serving" && now.streams.isDeleted(id);
  };
  const streams = () => servingState(state()).streams.entries();
  let served: Pick<Streams, "nameOf"> | undefined;
  const nameOf = (id: number) => {
    const now = state();
    // A stopping node may still write a group that it has as a row.
    if (now.kind === "serving") served = now.streams;
    return served?.nameOf(id);
  };
  const consumers = new ConsumerLog({ time, limits, clock, random, isDeleted, nameOf, streams });
  const push = new Push({
    consumers,
    groups: new ConsumerGroups(consumers, clock, "push"),
    owners: new PushOwners(permissions, openCalls, callers),
    clock,
    nowMicros: agreedMicros,
    batchMaxBytes: limits.batchMaxBytes,
    memoryMaxBytes: budgets.pushMaxBytes,
  });
  return {
    log: consumers,
    cursors: new Cursors(consumers, clock),
    groups: new ConsumerGroups(consumers, clock),
    requestShares: new RequestShares(limits),
    receivers: new Receivers(),
    push,
  };
}
