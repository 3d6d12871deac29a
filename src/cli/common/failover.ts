/**
 * Failover for commands that examine a cluster. Unlike the client library, it takes any response as final: the error of
 * a node that isn't ready is a finding.
 * @module
 */

import { toRequestError } from "../../client/index.ts";
import { may, type Try, Way } from "../../client/transport/repeats.ts";
import { type CommandClient, closingAfter, NodeTransports, servicesOver } from "./connection.ts";
import type { Addresses } from "./options.ts";

/** Calls one address until its node fails, then the next. */
export class Failover {
  /** The address that has responded last, or else the first. */
  address: string;
  readonly #addresses: Addresses;

  constructor(addresses: Addresses) {
    this.#addresses = addresses;
    this.address = addresses[0];
  }

  /** Makes the calls, then closes the connections. @throws {RequestError} The request failed. */
  async withClient<T>(call: (client: CommandClient) => Promise<T>): Promise<T> {
    const transports = new NodeTransports();
    const client = servicesOver({
      unary: (method, ...rest) =>
        this.#send({ method: method.name, input: rest[3] }, (address) => transports.to(address).unary(method, ...rest)),
      stream: (...request) => transports.to(this.address).stream(...request),
    });
    return await closingAfter({ client, close: () => transports.close() }, call);
  }

  async #send<T>(call: Try, send: (address: string) => Promise<T>): Promise<T> {
    let firstError: unknown;
    for (const address of new Set([this.address, ...this.#addresses])) {
      try {
        const response = await send(address);
        this.address = address;
        return response;
      } catch (error) {
        const { kind } = toRequestError(error);
        if (kind === "refused") this.address = address;
        if (kind !== "unreachable" && !(kind === "lost" && may(Way.repeat, call))) throw error;
        firstError ??= error;
      }
    }
    throw firstError;
  }
}
