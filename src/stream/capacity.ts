/**
 * How many streams a cluster may have: `streams_max`, or fewer if a voter has no memory or inodes for more. Every voter
 * must be able to hold what the catalogue's leader creates, so the nodes ask each other.
 * @module
 */

import { every } from "../base/every.ts";
import { formatCount } from "../base/units.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { formerStreamsMax, streamsMaxHint } from "../model/limits.ts";
import type { StreamRows } from "../model/memory-budgets.ts";
import type { Notice } from "../model/notice.ts";
import { enlargements, type Room, roomOf } from "../model/stream-room.ts";

/** The status warns above this share of the room, as the alert does. */
const warningShare = 0.9;
const askIntervalMs = 5_000;

export interface StreamLimit {
  readonly streamsMax: number;
  /** What to do when the limit is reached. */
  readonly hint: string;
}

export interface CapacityOptions {
  readonly streamsMax: number;
  readonly memoryBytes: number;
  readonly nodeId: () => string;
  readonly rows: () => StreamRows;
  /** Undefined if the file system has no fixed number. */
  readonly availableInodes: () => number | undefined;
  readonly clock: Clock;
}

export interface OtherVoters {
  ids(): readonly string[];
  /** Resolves with a node's `room`, or undefined if it doesn't respond. */
  ask(node: string): Promise<{ readonly room: Room | undefined } | undefined>;
}

export class StreamCapacity {
  readonly #options: CapacityOptions;
  readonly #former: number;
  /** The last reports of the other voters. That of a node that is down stays, because it must catch up later. */
  #reports = new Map<string, Room | undefined>();
  #timer: Timer | undefined;

  constructor(options: CapacityOptions) {
    this.#options = options;
    this.#former = formerStreamsMax(options.streamsMax);
  }

  get memoryBytes(): number {
    return this.#options.memoryBytes;
  }

  get rows(): StreamRows {
    return this.#options.rows();
  }

  /** This node's room. Undefined if it is enough for `streams_max`. */
  room(): Room | undefined {
    return roomOf({ ...this.#options, rows: this.rows, availableInodes: this.#options.availableInodes() });
  }

  limit(): StreamLimit {
    let limit = setLimit(this.#options.streamsMax);
    for (const [node, room] of [[this.#options.nodeId(), this.room()] as const, ...this.#reports]) {
      if (room === undefined || room.streams >= limit.streamsMax) continue;
      const hint = `Node ${node} has no ${room.scarce} for more. ${remedyFor(room)}`;
      limit = { streamsMax: Math.max(room.streams, this.#former), hint };
    }
    return limit;
  }

  /** From now on, the room of the other voters counts too. */
  follow(voters: OtherVoters): void {
    if (this.#options.streamsMax === this.#former) return;
    const ask = async (node: string) => [node, (await voters.ask(node)) ?? { room: this.#reports.get(node) }] as const;
    this.#timer = every(this.#options.clock, askIntervalMs, async () => {
      const isNear = this.rows.count >= this.#former / 2;
      const answers = await Promise.all(isNear ? voters.ids().map(ask) : []);
      this.#reports = new Map(answers.map(([node, { room }]) => [node, room]));
    });
  }

  notices(): Notice[] {
    const [room, { count }] = [this.room(), this.rows];
    if (room === undefined || count <= warningShare * room.streams) return [];
    const what = `there is room for about ${formatCount(room.streams)} streams, for lack of ${room.scarce}, and ${formatCount(count)} exist`;
    return [{ kind: "streams_room", severity: "warning", what, todo: remedyFor(room) }];
  }

  stop(): void {
    this.#timer?.cancel();
  }
}

function remedyFor({ scarce }: Room): string {
  return `${enlargements[scarce]}, or delete streams that you don't need`;
}

/** The limit of nodes that have enough memory and inodes. */
export function setLimit(streamsMax: number): StreamLimit {
  return { streamsMax, hint: streamsMaxHint(streamsMax) };
}
