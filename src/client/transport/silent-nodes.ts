/**
 * Moves calls away from a node that is frozen or cut off from its cluster. Neither closes its connections.
 * - An overdue call starts an *inquiry*: a few small probes, which all calls to that node share.
 * - Calls move only if another node is fine while this one is not. So an election or an even overload moves nothing.
 * - A unary call moves by a copy that races the first try, which may just be slow. A tail ends, and its reader resumes.
 * - A load balancer can't be left. While a node behind it is silent, overdue calls are sent to it again.
 * - Time is counted in ticks, so a stall of this process is no silence.
 * @module
 */

import { Code, ConnectError } from "@connectrpc/connect";
import { ClusterContact } from "../../wire/gen/tailrace/v1/access_pb.ts";
import type { AppendRequest, TailResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { NodeClient } from "../common/client.ts";
import { toRequestError } from "../common/errors.ts";
import { pause, progressListeners, unref } from "../common/retry.ts";
import { may, type Try, Way } from "./repeats.ts";
import { afterCopy, aged, isWorthIgnoring } from "./stale-connections.ts";

const tickMs = 250;
/** A call is overdue after this time, or after `usualFactor` times as long as its node usually takes. */
const overdueMs = 1_000;
const usualFactor = 3;
/** Behind a load balancer with a silent node, for `lossyMs` after each inquiry. */
const lossyOverdueMs = 500;
const lossyMs = 5_000;
/** A probe's time before its node counts as silent. The node itself waits half a second for a silent peer. */
const probeMinMs = 750;
/** The same within `waryMs` of leaving another node. A second silent node is more likely overload, which moves add to. */
const waryProbeMinMs = 4_000;
const waryMs = 30_000;
/** The same if that other node answers a probe promptly again. */
const recoveredProbeMinMs = 1_500;
const inquiryMaxMs = 5_000;
/** The probes in each tick of an inquiry. A load balancer that takes turns can't give both of a pair to one node. */
const probesByTick = [1, 1, 2, 0, 0, 0, 2, 0, 0, 0, 2];
const openProbesMax = 4;
const copiesMax = 8;
/** A browser has only six connections to an address. */
const openCopiesMax = 2;
/** An append's time grows with its size, at this rate. */
const uploadBytesPerTick = 16 << 10;
/** An idle tail is overdue only when it misses a heartbeat. */
const heartbeatMs = 5_500;
/** A tail with this many batches since its last heartbeat is worth one inquiry when they stop. */
const busyMinBatches = 10;
/** After this many inquiries without a batch in between, a tail counts as idle. Its writer may be running a tool. */
const quietInquiriesMax = 3;

interface ProbedNode {
  readonly url: string;
  readonly client: NodeClient;
}

export interface SilentNodesOptions<Node> {
  /** The nodes that could take over, the best first. Undefined if there is no sign of a cluster. */
  readonly othersOf: (node: Node) => readonly Node[] | undefined;
  /** Must keep the next calls away from `node`. */
  readonly leave: (node: Node) => void;
}

/** A call that waits for a node. */
interface Wait<Node> {
  node?: Node;
  /** The time since the call could have been answered. Negative before that. */
  lateMs: number;
  /** Replaces `lossyOverdueMs`. */
  lossyMaxMs?: number;
  /** The time that is added after an inquiry has found nothing. */
  readonly extraMs: () => number;
  /** @param isBalanced Whether the call goes to the same load balancer again. */
  readonly move: (isBalanced?: boolean) => void;
}

interface NodeState {
  /** How long calls take lately. It falls faster than it rises, so that an election leaves no trace. */
  usualMs: number;
  lossyUntilMs: number;
  /** The tails in a row that were moved before their first frame. They may just be slow, so the next gets longer. */
  unopenedTails: number;
  isInquiring?: boolean;
}

type Request = Partial<AppendRequest> & { readonly waitMs?: number };

export class SilentNodes<Node extends ProbedNode> {
  readonly #options: SilentNodesOptions<Node>;
  readonly #waits = new Set<Wait<Node>>();
  readonly #states = new WeakMap<Node, NodeState>();
  #left: { readonly node: Node; readonly atMs: number } | undefined;
  #timer: ReturnType<typeof setInterval> | undefined;

  constructor(options: SilentNodesOptions<Node>) {
    this.#options = options;
  }

  /**
   * Resolves with the first response to a call or its copies.
   * @param send Must report each node that it tries, with a function that ends the try for good.
   */
  unary<Input extends object, T>(
    call: Try & { readonly input: Input },
    send: (input: Input, onTry?: (node: Node, abort: () => void) => void) => Promise<T>,
  ): Promise<T> {
    const { method, input } = call;
    const { producer, routing, batch, waitMs = 0 }: Request = input;
    if (routing || !may(Way.move, call)) return send(input);
    const sentAtMs = Date.now();
    const dueMs = waitMs + Math.floor((batch?.length ?? 0) / uploadBytesPerTick) * tickMs;
    /** By the number of the try. */
    const aborts: ((() => void) | undefined)[] = [];
    let inquiries = 0;
    let wait: Wait<Node>;
    let firstNode: Node | undefined;
    return new Promise<T>((resolve, reject) => {
      const move = () => {
        const copies = aborts.length;
        if (copies > copiesMax) return void this.#waits.delete(wait);
        if (copies > openCopiesMax) aborts[copies - openCopiesMax]?.();
        aborts.push(undefined);
        const beginMs = Date.now();
        let state: NodeState | undefined;
        send(copies ? aged(input, beginMs - sentAtMs || 1) : input, (node, abort) => {
          aborts[copies] = abort;
          state = this.#stateOf(node);
          if (copies === 0) firstNode = node;
          wait.node = node;
          wait.lateMs = -dueMs;
        }).then(
          (response) => {
            aborts[copies] = undefined;
            const excessMs = Date.now() - beginMs - (state?.usualMs ?? 0);
            if (state && !waitMs) state.usualMs += excessMs > 0 ? Math.min(excessMs, overdueMs) / 8 : excessMs / 2;
            resolve(response);
          },
          (error) => {
            aborts[copies] = undefined;
            if (copies === 0 || !isWorthIgnoring(toRequestError(error))) {
              reject(producer && aborts.length > 1 ? afterCopy(error) : error);
            } else if (copies === aborts.length - 1 && firstNode) {
              // The call waits for its first try again, and so gets another copy after another inquiry.
              wait.node = firstNode;
              wait.lateMs = 0;
            }
          },
        );
      };
      const movePair = (isBalanced?: boolean) => {
        move();
        // One of a pair gets past the silent node. Two appends would be joined into one request.
        if (isBalanced && method === "Read") move();
      };
      wait = this.#add({ lateMs: 0, extraMs: () => overdueMs * (2 ** inquiries++ - 1), move: movePair });
      move();
    }).finally(() => {
      this.#waits.delete(wait);
      for (const abort of aborts) abort?.();
    });
  }

  /** Watches a tail from its request on. @param move Must make the call fail. */
  async tail<Opened extends { header: Headers; message: AsyncIterable<object> }>(
    node: Node,
    opening: Promise<Opened>,
    move: () => void,
  ): Promise<Opened> {
    /** The streams whose writers are at work. */
    const live = new Set<number | undefined>();
    const state = this.#stateOf(node);
    let inquiries = 0;
    const wait: Wait<Node> = this.#add({
      node,
      lateMs: -lossyOverdueMs * (2 ** Math.max(state.unopenedTails - 2, 0) - 1),
      extraMs: () => (++inquiries < quietInquiriesMax && live.size > 0 ? 0 : heartbeatMs),
      move() {
        if (!wait.lossyMaxMs) state.unopenedTails += 1;
        stop();
        move();
      },
    });
    const stop = () => this.#waits.delete(wait);
    const resume = () => this.#add(wait);
    const response = await opening.finally(stop);
    async function* frames() {
      let batches = 0;
      const onProgress = progressListeners.get(response.header);
      progressListeners.set(response.header, () => {
        wait.lateMs = -heartbeatMs;
        onProgress?.();
      });
      try {
        resume();
        for await (const message of response.message) {
          const { stream, frame }: Partial<TailResponse> = message;
          if (frame?.case === "batch") {
            batches += 1;
            inquiries = 0;
          } else if (frame?.case === "heartbeat" && frame.value.live) live.add(stream);
          else {
            live.delete(stream);
            batches = 0;
          }
          // From now on, a pause is more likely the writer's.
          wait.lossyMaxMs = overdueMs;
          state.unopenedTails = 0;
          // The reader may take any time.
          stop();
          yield message;
          const expectsBatch = inquiries < quietInquiriesMax && (live.size > 0 || batches >= busyMinBatches);
          resume().lateMs = expectsBatch ? 0 : -heartbeatMs;
        }
      } finally {
        stop();
      }
    }
    return { ...response, message: frames() };
  }

  #add(wait: Wait<Node>): Wait<Node> {
    this.#waits.add(wait);
    if (this.#timer === undefined) {
      this.#timer = setInterval(() => this.#tick(), tickMs);
      unref(this.#timer);
    }
    return wait;
  }

  #stateOf(node: Node): NodeState {
    const state = this.#states.get(node) ?? { usualMs: 0, lossyUntilMs: 0, unopenedTails: 0 };
    this.#states.set(node, state);
    return state;
  }

  #tick(): void {
    for (const wait of this.#waits) {
      wait.lateMs += tickMs;
      if (!wait.node) continue;
      const state = this.#stateOf(wait.node);
      const leftMs = state.lossyUntilMs - Date.now();
      const limitMs = Math.max(
        leftMs > 0 ? (wait.lossyMaxMs ?? lossyOverdueMs) : overdueMs,
        usualFactor * state.usualMs,
      );
      if (wait.lateMs < limitMs) continue;
      if (leftMs < lossyMs / 2 && !state.isInquiring) void this.#inquire(wait.node, state);
      if (leftMs > 0) wait.move(true);
    }
    if (this.#waits.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  async #inquire(node: Node, state: NodeState): Promise<void> {
    const others = this.#options.othersOf(node);
    if (!others) return;
    const waits = () => [...this.#waits].filter((wait) => wait.node === node);
    const ended = new AbortController();
    let isCutOff = false;
    let isOtherFine = false;
    const probes: AbortController[] = [];
    const probe = async () => {
      const target = (probes.length && others[(probes.length - 1) % others.length]) || node;
      const own = new AbortController();
      // The first probe stays open, for a slow link.
      if (probes.push(own) > openProbesMax) probes.at(-openProbesMax)?.abort();
      const contact = await contactOf(target, own.signal);
      if (own.signal.aborted || ended.signal.aborted) return;
      if (target !== node) isOtherFine ||= isFine(contact);
      else if (!isFine(contact)) isCutOff ||= contact !== undefined;
      else {
        state.lossyUntilMs = contact === ClusterContact.PEER_SILENT ? Date.now() + lossyMs : 0;
        ended.abort();
      }
    };
    let ticks = 0;
    let silentMinMs = 0;
    if (this.#left && this.#left.node !== node && Date.now() < this.#left.atMs + waryMs) {
      silentMinMs = waryProbeMinMs;
      void contactOf(this.#left.node, ended.signal).then((contact) => {
        if (isFine(contact) && ticks * tickMs <= probeMinMs) silentMinMs = recoveredProbeMinMs;
      });
    }
    state.isInquiring = true;
    while (ticks * tickMs < inquiryMaxMs && !ended.signal.aborted && waits().length > 0) {
      // The node gets one more tick, in case both have waited for the same thing.
      const hasWaited = isOtherFine && (ticks + 1) * tickMs >= Math.max(probeMinMs, usualFactor * state.usualMs);
      for (let count = probesByTick[ticks++] ?? 0; count > 0 && !isOtherFine; count--) void probe();
      await pause(tickMs, ended.signal, true);
      if (ended.signal.aborted || !(isCutOff ? isOtherFine : hasWaited) || ticks * tickMs < silentMinMs) continue;
      this.#left = { node, atMs: Date.now() };
      this.#options.leave(node);
      for (const wait of waits()) wait.move();
      break;
    }
    for (const request of [ended, ...probes]) request.abort();
    state.isInquiring = false;
    if (Date.now() < state.lossyUntilMs) return;
    for (const wait of waits()) if (wait.lateMs >= overdueMs) wait.lateMs = -wait.extraMs();
  }
}

/** Undefined without a node's response. */
function contactOf({ client, url }: ProbedNode, signal: AbortSignal): Promise<ClusterContact | undefined> {
  return client.access.getCaller({ probedUrl: url }, { signal }).then(
    ({ clusterContact = ClusterContact.UNSPECIFIED }) => clusterContact,
    (error) => (toRequestError(error).isPassing ? undefined : ClusterContact.UNSPECIFIED),
  );
}

function isFine(contact: ClusterContact | undefined): boolean {
  return contact !== undefined && contact !== ClusterContact.CUT_OFF;
}

/** The reason with which a call to a silent node is aborted. */
export function stoppedResponding({ url }: ProbedNode): ConnectError {
  return new ConnectError(`${url} has stopped responding`, Code.Canceled);
}
