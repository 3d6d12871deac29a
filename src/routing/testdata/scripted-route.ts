/**
 * A group whose leader is set by the test, and other nodes with scripted answers.
 * @module
 */
import assert from "node:assert/strict";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { type Clock, systemClock, type Timer } from "../../host/clock.ts";
import { defaultLimits, type Limits } from "../../model/limits.ts";
import type { Replica } from "../../replica/replica.ts";
import type { Leadership } from "../../replica/types.ts";
import { streamNotFound } from "../../stream/stream-errors.ts";
import { ConfirmResponseSchema, PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { Consistency, LogService, ReadRequestSchema, ReadResponseSchema } from "../../wire/gen/tailrace/v1/log_pb.ts";
import {
  CreateStreamRequestSchema,
  CreateStreamResponseSchema,
  DeleteStreamRequestSchema,
  GetStreamRequestSchema,
  GetStreamResponseSchema,
  StreamService,
} from "../../wire/gen/tailrace/v1/stream_pb.ts";
import type { RouteContext } from "../leader-route.ts";
import {
  type PeerCallOptions,
  type PeerReadResponse,
  type Peers,
  pathOf,
  type StreamRef,
  UnreachableError,
} from "../peers.ts";
import { Waits } from "../waits.ts";

/** Long enough for expected events, and short enough for tests that wait for a timeout. */
export const quickLimits: Limits = { ...defaultLimits, leaderMaxWaitMs: 300, forwardMaxMs: 1000 };

/** Answers of other nodes to the RPCs that a test expects. */
export interface ScriptedNodes {
  read?(node: string, stream: StreamRef, read: AskedRead): Promise<PeerReadResponse>;
  /** The committed end of a log. */
  confirm?(callOptions: PeerCallOptions): Promise<number>;
  /** Id of the stream with this name. */
  describe?(name: string): Promise<number>;
  create?(name: string): Promise<number>;
  delete?(node: string, stream: StreamRef): Promise<void>;
}

export interface AskedRead {
  /** The end that the read waits for. A long poll waits for one record beyond its start. */
  readonly atLeastOffset: number | undefined;
  readonly linearizable: boolean;
}

/** Peers that serve only the RPCs that the test has scripted. */
function peersOf(nodes: ScriptedNodes): Peers {
  return {
    self: "here",
    clusterId: "test",
    addressOf: (nodeId) => ({ nodeId, url: `http://${nodeId}:8400` }),
    openAppendStream: () => {
      throw new Error("the test does not expect this call");
    },
    call: async (node, path, message, callOptions) => {
      switch (path) {
        case pathOf(LogService.method.read): {
          const { stream, streamId, atLeastOffset, consistency, start, waitMs } = fromBinary(
            ReadRequestSchema,
            message,
          );
          const isPoll = waitMs > 0 && start?.at.case === "offset" && start.at.value === atLeastOffset;
          const asked = {
            atLeastOffset: atLeastOffset === undefined ? undefined : Number(atLeastOffset) + Number(isPoll),
            linearizable: consistency === Consistency.LINEARIZABLE,
          };
          const { nextOffset, logStart, highWatermark, lagMs } = await expected(nodes.read)(
            node,
            { name: stream, id: Number(streamId) },
            asked,
          );
          const positions = {
            nextOffset: BigInt(nextOffset),
            logStart: BigInt(logStart),
            highWatermark: BigInt(highWatermark),
          };
          const response = { ...positions, ...(lagMs === undefined ? {} : { lagMs }) };
          return toBinary(ReadResponseSchema, create(ReadResponseSchema, response));
        }
        case pathOf(PeerService.method.confirm): {
          const index = BigInt(await expected(nodes.confirm)(callOptions));
          return toBinary(ConfirmResponseSchema, create(ConfirmResponseSchema, { index }));
        }
        case pathOf(StreamService.method.getStream): {
          const id = BigInt(await expected(nodes.describe)(fromBinary(GetStreamRequestSchema, message).name));
          return toBinary(GetStreamResponseSchema, create(GetStreamResponseSchema, { stream: { id } }));
        }
        case pathOf(StreamService.method.createStream): {
          const { name } = fromBinary(CreateStreamRequestSchema, message);
          const id = BigInt(await expected(nodes.create)(name));
          return toBinary(CreateStreamResponseSchema, create(CreateStreamResponseSchema, { stream: { id } }));
        }
        case pathOf(StreamService.method.deleteStream): {
          const { name, streamId } = fromBinary(DeleteStreamRequestSchema, message);
          await expected(nodes.delete)(node, { name, id: Number(streamId) });
          return new Uint8Array(0);
        }
        default:
          throw new Error(`the test does not expect ${path}`);
      }
    },
  };
}

function expected<T>(given: T | undefined): T {
  return given ?? assert.fail("the test does not expect this call");
}

/** Other nodes as gossip sees them. All are alive until the test calls `fallSilent`. */
export class ScriptedMembers implements Pick<RouteContext, "isAlive" | "onMembers"> {
  readonly #silent = new Set<string>();
  readonly #listeners = new Set<() => void>();

  readonly isAlive = (node: string): boolean => !this.#silent.has(node);

  readonly onMembers = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  };

  fallSilent(node: string): void {
    this.#silent.add(node);
    for (const listener of [...this.#listeners]) listener();
  }
}

/** The context of a route under test. */
export function routeContext(
  nodes: ScriptedNodes,
  holders: readonly string[] = [],
  limits = quickLimits,
  { isAlive, onMembers } = new ScriptedMembers(),
): RouteContext {
  const clock = steppingClock();
  return {
    peers: peersOf(nodes),
    clock,
    limits,
    waits: new Waits(clock),
    holders: () => holders,
    isAlive,
    onMembers,
    leaders: new Map(),
    stamps: new Map(),
  };
}

/** A clock that advances only while a timer is pending, in short steps. A stall of the process counts as one step. */
function steppingClock(): Clock {
  const stepMs = 10;
  let nowMs = 0;
  return {
    nowMicros: systemClock.nowMicros,
    monotonicMs: () => nowMs,
    after(delayMs, wake) {
      const dueMs = nowMs + delayMs;
      let timer: Timer;
      const stepFrom = (fromMs: number) => {
        const toMs = Math.min(fromMs + stepMs, dueMs);
        timer = systemClock.after(toMs - fromMs, () => {
          nowMs = Math.max(nowMs, toMs);
          if (toMs < dueMs) stepFrom(toMs);
          else wake();
        });
      };
      stepFrom(nowMs);
      return { cancel: () => timer.cancel() };
    },
  };
}

/** A group whose leader and committed end are set by the test. */
export class ScriptedGroup {
  readonly id = 7;
  /** How often the replica was asked to request a leader. */
  leaderRequests = 0;
  /** Index of the last batch whose commit was awaited. */
  awaitedIndex: number | undefined;
  /** How often `confirm` was called. */
  confirmed = 0;
  /** Reads of the replica wait for this promise. */
  reading: Promise<void> = Promise.resolve();
  /** The result of appends to the replica. Undefined if the test expects none. */
  appending: Promise<never> | undefined;
  /** Whether other nodes have more of the log. */
  isIncomplete = false;
  #leadership: Leadership = { kind: "unknown" };
  #commit = { index: 0, offset: 0 };
  readonly #listeners = new Set<() => void>();
  readonly #leadershipListeners = new Set<() => void>();
  readonly replica: Replica | undefined;

  /** @param isHeld Whether this node has a replica. */
  constructor(isHeld = true) {
    const leadership = () => this.#leadership;
    const commit = () => this.#commit;
    const isIncomplete = () => this.isIncomplete;
    const never = () => {
      throw new Error("the test does not expect this call");
    };
    const replica: Pick<Replica, keyof Replica> = {
      voterNodes: [],
      group: this.id,
      status: {
        get leadership() {
          return leadership();
        },
        leadingTerm: undefined,
        leaderlessMs: 0,
        isSoleVoter: false,
        isOnDemand: false,
        isDormant: false,
        isStuck: false,
      },
      storage: {
        base: { index: 0, offset: 0 },
        get durableEnd() {
          return never();
        },
        storedBytes: 0,
        mayHaveFiles: false,
        knownCommit: 0,
        hints: undefined,
        setHints: never,
        corruption: undefined,
        dataFolder: "/data",
        segmentSizes: never,
        rejectIfIncomplete: never,
      },
      isArchiving: false,
      isAtRest: true,
      isInUse: true,
      drop: never,
      isNew: false,
      wasRead: () => false,
      unloadProducers: () => false,
      requestLeader: () => {
        this.leaderRequests += 1;
      },
      onLeadership: (listener) => {
        this.#leadershipListeners.add(listener);
        return () => this.#leadershipListeners.delete(listener);
      },
      get commit() {
        return commit();
      },
      get isIncomplete() {
        return isIncomplete();
      },
      seekLeader: () => {},
      hasAllCommitted: false,
      isClosed: false,
      logClosed: never,
      recovered: () => {},
      wake: never,
      lagMs: 0,
      isCorrupt: false,
      loadError: undefined,
      isLoaded: true,
      commitApplied: async () => {},
      whenCommitted: async (index) => {
        this.awaitedIndex = index;
      },
      confirm: async () => {
        this.confirmed += 1;
      },
      transferAway: never,
      read: async () => {
        await this.reading;
        return [];
      },
      ready: () => undefined,
      onCommit: (listener) => {
        this.#listeners.add(listener);
        return () => this.#listeners.delete(listener);
      },
      append: () => this.appending ?? never(),
      commitPosition: never,
      findTime: never,
      end: never,
      admit: never,
      apply: never,
      truncate: never,
      committed: never,
      snapshot: never,
      roleChanged: never,
      baseIndexFor: never,
      truncatePrefix: never,
      lastCheckpoint: never,
    };
    this.replica = isHeld ? (replica as Replica) : undefined;
  }

  gone() {
    return streamNotFound("s", "it was deleted (its id was 7)", { fate: "nothing_written" });
  }

  /** Another node leads from now on. Undefined if no leader is known. */
  follow(node: string | undefined): void {
    this.#changed(node === undefined ? { kind: "unknown" } : { kind: "elsewhere", node });
  }

  /** The replica has sent its first vote to a node, which hasn't responded yet. */
  expect(node: string): void {
    this.#changed({ kind: "unknown", expected: node });
  }

  /** Turns the replica into an observer, which doesn't learn of leaders. */
  observe(): void {
    this.#changed({ kind: "observing" });
  }

  /** Commits the log up to this position. */
  commit(index: number, offset: number): void {
    this.#commit = { index, offset };
    for (const listener of [...this.#listeners]) listener();
  }

  lead(): void {
    this.#changed({ kind: "here" });
  }

  #changed(leadership: Leadership): void {
    this.#leadership = leadership;
    for (const listener of [...this.#leadershipListeners]) listener();
  }
}

/** Scripted responses of nodes. A node that has run out of them is unreachable. */
export class Responses {
  /** Nodes that were asked, in order. */
  readonly asked: string[] = [];
  readonly #answers = new Map<string, (() => Promise<string>)[]>();

  /** Adds the next answer of a node. */
  of(node: string, response: () => Promise<string>): this {
    this.#answers.set(node, [...(this.#answers.get(node) ?? []), response]);
    return this;
  }

  readonly ask = (node: string, _callOptions?: PeerCallOptions): Promise<string> => {
    this.asked.push(node);
    const next = this.#answers.get(node)?.shift();
    return next === undefined ? Promise.reject(new UnreachableError(`${node} is down`)) : next();
  };
}
