/**
 * The catalogue lists the observers, because one that is down may have a stream's longest copy when a recovery runs.
 * No log names an observer, and gossip forgets it after a day, or when all other nodes restart.
 * @module
 */
import type { Member } from "../model/member.ts";
import type { NodeId } from "../raft/types.ts";

/** The list is a part of each checkpoint of the catalogue. */
export const knownObserversMax = 64;

/** The list after adding the observers that are alive, oldest first. Undefined if it doesn't change. */
export function nextObservers(known: readonly NodeId[], members: readonly Member[]): NodeId[] | undefined {
  const roles = new Map(members.flatMap(({ id, role, state }) => (state === "alive" ? [[id, role]] : [])));
  const alive = [...roles].flatMap(([id, role]) => (role === "observer" ? id : []));
  const all = [...new Set([...known, ...alive])].filter((id) => roles.get(id) !== "voter");
  const dropped = all.filter((id) => !roles.has(id)).slice(0, Math.max(all.length - knownObserversMax, 0));
  const next = all.filter((id) => !dropped.includes(id)).slice(0, knownObserversMax);
  return next.join() === known.join() ? undefined : next;
}
