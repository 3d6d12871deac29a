/**
 * Looks up the other members of the cluster, and sends requests to them.
 * @module
 */
import type { Transport } from "@connectrpc/connect";
import type { Caller } from "../../access/caller.ts";
import type { Membership } from "../../membership/membership.ts";
import { type Member, mayBeUp } from "../../model/member.ts";
import type { CertificateWatch } from "../../peer/certificate-watch.ts";
import { askHealth } from "../../peer/health.ts";
import { askLatestCallers } from "../../peer/latest-callers.ts";
import { askLogEnds } from "../../peer/log-ends.ts";
import type { IsBlocked } from "../../peer/peer-certificate.ts";
import type { Transports } from "../../peer/transports.ts";
import type { NodeId } from "../../raft/types.ts";
import type { EndsPage, EndsRequest } from "../../replica/log-ends.ts";
import type { ServerHealth } from "../../routing/cluster-view.ts";
import { canLead } from "./peer-health.ts";

export interface OtherNodesOptions {
  readonly membership: Pick<Membership, "members" | "peerAddressOf">;
  readonly transports: Transports;
  /** Undefined without TLS. */
  readonly certificates: CertificateWatch | undefined;
  readonly isBlocked: IsBlocked;
  readonly random: () => number;
}

export class OtherNodes {
  readonly #options: OtherNodesOptions;

  constructor(options: OtherNodesOptions) {
    this.#options = options;
  }

  member(node: NodeId): Member | undefined {
    return this.#options.membership.members().find(({ id }) => id === node);
  }

  /** The API URL of another live node, preferably in `region`. Empty if none is known. */
  apiUrlNear(region: string): string {
    const alive = this.mayBeUp().filter(({ state, apiUrl }) => state === "alive" && apiUrl !== "");
    const near = alive.filter((member) => member.region === region);
    const choice = near.length > 0 ? near : alive;
    return choice[Math.floor(this.#options.random() * choice.length)]?.apiUrl ?? "";
  }

  /** Sends a request to the peer port of another node. Undefined if the node's address isn't known. */
  async ask<T>(node: NodeId, request: (transport: Transport) => Promise<T>): Promise<T | undefined> {
    const address = this.#options.membership.peerAddressOf(node);
    return address === undefined ? undefined : await request(this.#options.transports.to(address, node));
  }

  /** @throws {Error} The node doesn't respond, or its address isn't known. */
  async logEnds(clusterId: string, node: NodeId, request: EndsRequest): Promise<EndsPage> {
    const address = this.#options.membership.peerAddressOf(node);
    if (address === undefined) throw new Error(`The address of node ${node} is unknown`);
    return await askLogEnds(this.#options.transports.to(address, node), { clusterId, node }, request);
  }

  /** The other members, except those that are known to be down. */
  mayBeUp(): readonly Member[] {
    return this.#options.membership.members().filter((member) => !member.isSelf && mayBeUp(member));
  }

  askHealth(node: NodeId): Promise<ServerHealth | undefined> {
    return this.ask(node, (transport) => askHealth(transport, node));
  }

  async canLead(node: NodeId): Promise<boolean> {
    return canLead(await this.askHealth(node));
  }

  /**
   * Asks the other nodes about these clients' tokens, to learn whether a client has renewed its token elsewhere. For
   * each subject (a client's name), a node returns the identities from its newest tokens. Never rejects.
   */
  async latestCallers(subjects: readonly string[]): Promise<readonly Caller[]> {
    const { transports } = this.#options;
    const ask = ({ id, peerAddress }: Member) => askLatestCallers(transports.to(peerAddress, id), subjects);
    return (await Promise.all(this.mayBeUp().map(ask))).flat();
  }

  /** Closes the connections to and from nodes that the changed access policy blocks. */
  endBlocked(): void {
    const { certificates, isBlocked } = this.#options;
    if (certificates === undefined) return;
    certificates.check();
    // A node of an earlier release keeps the connections that it made before its certificate was renewed.
    for (const { id } of this.mayBeUp()) {
      void this.askHealth(id).then((health) => {
        const serialNumber = health?.peerSerialNumber;
        if (serialNumber !== undefined && isBlocked(serialNumber)) certificates.closeAllWith(id);
      });
    }
  }
}
