import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import type { FirstContact } from "../common/errors.ts";
import { Health } from "./health.ts";
import type { ReachableNode } from "./picker.ts";
import type { FoundNode } from "./resolver.ts";

/** An address, and the state of the node at that address. */
export class Node extends Health implements ReachableNode {
  readonly url: string;
  readonly isConfigured: boolean;
  transport: Transport;
  /** The open tries. Empty in a Worker, whose requests can't abort each other's calls. */
  readonly tries: Set<{ abort(reason: unknown): void }> = new Set();
  found: FoundNode | undefined;
  /** The latest failure before the client's first contact with any node. */
  firstContact: FirstContact | undefined;
  /** From this time on, the node is forgotten if it is down. 0 while the resolver lists it. */
  forgetAtMs = 0;

  constructor(url: string, transport: Transport, isConfigured: boolean) {
    super();
    this.url = url;
    this.isConfigured = isConfigured;
    this.transport = transport;
  }

  get openCalls(): number {
    return this.tries.size;
  }

  get region(): string | undefined {
    return this.found?.region;
  }

  get isReachable(): boolean {
    return this.found !== undefined && this.isUp && this.latencyMs >= 0;
  }

  get isGood(): boolean {
    return this.isReachable && Date.now() >= this.avoidUntilMs;
  }

  get isFresh(): boolean {
    return (this.isConfigured ? this.isUp : this.isReachable) && Date.now() >= this.staleUntilMs;
  }
}

/** The reason with which a call to a silent node is aborted. */
export function stoppedResponding({ url }: Node): ConnectError {
  return new ConnectError(`${url} has stopped responding`, Code.Canceled);
}
