/**
 * Executes what `health.ts` decides about the open tries: it has the timer, and sends the probes.
 * @module
 */
import { AccessService, ClusterContact } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { toRequestError } from "../common/errors.ts";
import { stallMinMs, unref } from "../common/retry.ts";
import { isWorkerd } from "../common/sharing.ts";
import { tickMs, type Verdict, type Wait } from "./health.ts";
import type { Node } from "./node.ts";

/** For each suspect. A browser has only six connections to an address. */
const openProbesMax = 4;

interface Watched extends Wait {
  readonly node: Node;
  readonly onVerdict: (verdict: Verdict) => void;
}

export class Prober {
  readonly #nodes: ReadonlyMap<string, Node>;
  readonly #picks: boolean;
  readonly #tries = new Set<Watched>();
  /** By the node that they are about. */
  readonly #probes = new Map<Node, AbortController[]>();
  #timer: ReturnType<typeof setInterval> | undefined;
  #tickAtMs = 0;

  /** @param picks Whether the client prefers discovered nodes to its configured addresses. */
  constructor(nodes: ReadonlyMap<string, Node>, picks: boolean) {
    this.#nodes = nodes;
    this.#picks = picks;
  }

  watch(watched: Watched): void {
    this.#tries.add(watched);
    if (this.#timer !== undefined) return;
    this.#tickAtMs = Date.now();
    this.#timer = setInterval(() => this.#tick(), tickMs);
    unref(this.#timer);
  }

  unwatch(watched: Watched): void {
    // In a Worker, no timer or probe may outlive its call.
    if (this.#tries.delete(watched) && isWorkerd && this.#tries.size === 0) this.#tick();
  }

  #tick(): void {
    const nowMs = Date.now();
    const elapsedMs = Math.min(Math.abs(nowMs - this.#tickAtMs), stallMinMs);
    this.#tickAtMs = nowMs;
    const all = [...this.#nodes.values()];
    const watched = [...this.#tries];
    for (const node of new Set([...this.#probes.keys(), ...watched.map((each) => each.node)])) {
      const tries = watched.filter((each) => each.node === node);
      const { verdicts, leaves, probe } = node.tick(nowMs, elapsedMs, tries, all);
      // An address that is no node's own may be a load balancer, which still sends calls to the silent node.
      if (leaves && node.found && this.#picks)
        for (const other of all) if (!other.found) other.staleUntilMs = node.avoidUntilMs;
      for (const [at, verdict] of verdicts.entries()) if (verdict) tries[at]?.onVerdict(verdict);
      if (probe === "end") {
        for (const open of this.#probes.get(node) ?? []) open.abort();
        this.#probes.delete(node);
      } else if (probe) void this.#probe(node, probe === "other" ? all : []);
    }
    if (this.#tries.size + this.#probes.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  /** Probes the next of the nodes that could take over. Without one, it probes `node`, which may be a load balancer. */
  async #probe(node: Node, candidates: readonly Node[]): Promise<void> {
    const probes = this.#probes.get(node) ?? [];
    this.#probes.set(node, probes);
    const others = candidates.filter((other) => other !== node && other.isFresh);
    const target = others[(probes.length - 1) % others.length] ?? node;
    const probe = new AbortController();
    // The first probe stays open, for a slow link.
    if (probes.push(probe) > openProbesMax) probes.at(-openProbesMax)?.abort();
    let contact: ClusterContact = ClusterContact.UNSPECIFIED;
    try {
      const { getCaller } = AccessService.method;
      const response = target.transport.unary(getCaller, probe.signal, undefined, undefined, { probedUrl: target.url });
      contact = (await response).message.clusterContact ?? contact;
    } catch (error) {
      // A rejection is an answer too, unlike a failed connection.
      if (toRequestError(error).isPassing) contact = ClusterContact.CUT_OFF;
      if (contact && (error as Error).cause) return;
    }
    if (!probe.signal.aborted) node.answered(Date.now(), contact, target === node);
  }
}
