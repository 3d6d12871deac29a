/**
 * Presents the state of gossip as `Member`s, and logs its events.
 * @module
 */

import type { Logger } from "pino";
import type { GossipSettings } from "../gossip/settings.ts";
import type { MemberInfo, Message } from "../gossip/types.ts";
import type { Clock } from "../host/clock.ts";
import type { Member } from "../model/member.ts";
import type { NodeId } from "../raft/types.ts";
import { GossipDriver } from "./gossip-driver.ts";

export interface GossipMembersOptions {
  readonly clusterId: string;
  readonly self: Omit<Member, "state" | "isSelf">;
  readonly votersWanted: number;
  readonly settings: GossipSettings;
  readonly clock: Clock;
  readonly random: () => number;
  readonly logger: Logger;
  readonly send: (to: string, message: Message) => void;
  readonly roundTripMs: (address: string) => number;
  readonly changed: () => void;
  /** Called with the address of another process that has taken this node's id. */
  readonly displaced: (address: string) => void;
}

export class GossipMembers {
  readonly driver: GossipDriver;
  #seeds: readonly string[] = [];

  constructor(options: GossipMembersOptions) {
    const { self, votersWanted, clusterId, settings, clock, random, logger, send, changed, displaced } = options;
    this.driver = new GossipDriver({
      id: self.id,
      peerAddress: self.peerAddress,
      cluster: clusterId,
      settings,
      clock,
      random,
      send,
      roundTripMs: options.roundTripMs,
      tags: { apiAddress: self.apiUrl, region: self.region, role: self.role, version: self.version, votersWanted },
      changed: ({ kind, member }) => {
        logger.info(
          { node: member.id, peerAddress: member.peerAddress },
          `Node "${member.id}" at ${member.peerAddress} ${eventTexts[kind]}`,
        );
        changed();
      },
      suspicionChanged: changed,
      conflict: ({ id, ownAddress, otherAddress, heldBy }) => {
        const holder = heldBy === "self" ? "this process" : "the other process";
        logger.error(
          { node: id, ownAddress, otherAddress },
          `Two processes run as node "${id}": this one at ${ownAddress}, and another at ${otherAddress}. Other nodes see only ` +
            `${holder}, which started first. Stop one of them, or start it with another --node-id and a new data folder, and keep its old one`,
        );
        if (heldBy === "other") displaced(otherAddress);
      },
      limitReached: ({ limit, value, what }) =>
        logger.warn(
          { limit, value },
          `Gossip has reached its limit ${limit} (${value}) and dropped data about ${what}`,
        ),
    });
  }

  /** Whether the other members associate this node id with this process rather than with another one. */
  get ownsNodeId(): boolean {
    return this.driver.state.standing.kind !== "displaced";
  }

  /** The number of other members that are alive or suspected. */
  get size(): number {
    return this.driver.state.view.size;
  }

  /** Sets the addresses at which gossip looks for members. */
  seeds(addresses: readonly string[]): void {
    if (addresses.length === this.#seeds.length && addresses.every((address, i) => address === this.#seeds[i])) return;
    this.#seeds = addresses;
    this.driver.seeds(addresses);
  }

  /** All other members, including those that are dead or have left, in any order. */
  others(): Member[] {
    const { members, tombstones } = this.driver.state.view;
    return [
      ...[...members.values()].map(({ info, standing }) => memberOf(info, standing.kind)),
      ...[...tombstones.values()].map(({ info, how }) => memberOf(info, how)),
    ];
  }

  /** Whether a member is alive and not suspected. */
  isAlive(node: NodeId): boolean {
    return this.driver.state.view.members.get(node)?.standing.kind === "alive";
  }

  /** The peer address of a member that is alive or suspected. */
  liveAddressOf(node: NodeId): string | undefined {
    return this.driver.state.view.members.get(node)?.info.peerAddress;
  }

  /** The last known peer address of a member, even if it is dead or has left. */
  addressOf(node: NodeId): string | undefined {
    const { members, tombstones } = this.driver.state.view;
    return (members.get(node) ?? tombstones.get(node))?.info.peerAddress;
  }
}

const eventTexts = {
  join: "is up",
  update: "has restarted or changed its address",
  leave: "has left the cluster",
  fail: "does not answer and is considered dead",
} as const;

function memberOf({ instance: _, apiAddress, role, ...sameNames }: MemberInfo, state: Member["state"]): Member {
  const known = role === "observer" ? "observer" : "voter";
  return { ...sameNames, apiUrl: apiAddress, role: known, state, isSelf: false };
}
