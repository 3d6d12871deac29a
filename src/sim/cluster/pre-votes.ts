/**
 * Checks that no replica grants a pre-vote to a candidate whose log is behind its own (Ongaro's thesis, section 9.6).
 * Otherwise terms would be wasted on elections that can't succeed.
 * @module
 */

import type { Effect } from "../../raft/effects.ts";
import type { Group } from "../../raft/group.ts";
import type { Call, NodeId } from "../../raft/types.ts";
import { must } from "../must.ts";

/** Checks the answers that a node gives in the same step. */
export function checkPreVotes(
  node: NodeId,
  calls: readonly Call[],
  effects: readonly Effect[],
  groupOf: (group: number) => Group | undefined,
): void {
  const said = effects.flatMap((effect) => (effect.kind === "call" ? effect.calls : []));
  for (const call of calls) {
    const own = groupOf(call.group)?.log.last;
    if (call.kind !== "vote" || !call.pre || !own) continue;
    const { group, from, last } = call;
    const isBehind = last.term < own.term || (last.term === own.term && last.end < own.end);
    const isGranted = said.some(
      (one) => one.kind === "voted" && one.pre && one.granted && one.group === group && one.to === from,
    );
    must(
      !isGranted || !isBehind,
      `${node} grants a pre-vote to ${from} in group ${group}, whose log is behind its own`,
    );
  }
}
