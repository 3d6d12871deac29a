/**
 * A subscription sends records under the node's own identity, so it works only while its owner could read them. The
 * expiry of the owner's credential doesn't stop it. That is why only the policy gives an owner its rights:
 * its roles and claims may have changed since. Its scope still applies.
 * @module
 */

import { isWithin } from "../../../access/access.ts";
import type { Caller } from "../../../access/caller.ts";
import { anonymous, isFromJwt, storedSubject } from "../../../access/subject.ts";
import { clientIdOf } from "../../../consumer/consumer-log.ts";
import { type ErrorWords, TailraceError } from "../../../model/errors.ts";
import { holderOf } from "../../../model/holder.ts";
import type { Owners } from "../../../push/owners.ts";
import type { TokenCreator } from "../../../wire/catalogue.ts";
import type { Callers } from "./callers.ts";
import type { OpenCalls } from "./open-calls.ts";
import type { Permissions } from "./permissions.ts";

export const takeOverHint = "take the subscription over with: tailrace push set NAME --take-over";

export class PushOwners implements Owners {
  readonly #permissions: Permissions;
  readonly #openCalls: OpenCalls;
  readonly #callers: Pick<Callers, "isOpen">;

  constructor(permissions: Permissions, openCalls: OpenCalls, callers: Pick<Callers, "isOpen">) {
    this.#permissions = permissions;
    this.#openCalls = openCalls;
    this.#callers = callers;
  }

  get changes(): number {
    return this.#permissions.changes;
  }

  async confirm(): Promise<void> {
    this.#permissions.requireCurrent();
    if (await this.#openCalls.accessTokens.isCurrent()) return;
    throw new TailraceError("not_ready", {
      what: "Cannot send records",
      why: "the sending node can't confirm that its access policy is current",
      todo: "Check the voters with: tailrace cluster status",
    });
  }

  clientOf(owner: TokenCreator): bigint | undefined {
    const { certificates, tokens } = this.#permissions.checkedCredentials;
    return certificates || tokens ? clientIdOf(holderOf(owner)) : undefined;
  }

  whyNot(stored: TokenCreator, operation: "read" | "append", stream: string): ErrorWords | undefined {
    if (this.#callers.isOpen) return undefined;
    const owner = storedSubject(stored);
    const caller = { subject: owner, expiresAtMicros: Number.MAX_SAFE_INTEGER };
    const distrust = this.#openCalls.signers.whyNot(owner);
    if (distrust === undefined && this.#permissions.allows({ caller }, operation, stream)) return undefined;
    const what = `The owner "${owner.name}" may not ${operation === "read" ? "read" : "append to"} "${stream}"`;
    if (distrust !== undefined) return { what, why: distrust.why, todo: `If you trust its URL, ${takeOverHint}` };
    if (!isWithin(owner, operation, stream)) {
      const why = "the scope of the token that set the subscription doesn't include that";
      return { what, why, todo: `Use a token with a wider scope, and ${takeOverHint}` };
    }
    const isBlocked = this.#permissions.blockOf(owner) !== undefined;
    const norClaims = isFromJwt(owner) ? ', nor do claims other than "sub"' : "";
    return {
      what,
      why: isBlocked
        ? "the access policy blocks it"
        : `no rule grants that, and roles in a credential don't count for push${norClaims}`,
      todo: `Allow it in the access policy, or remove the subscription. If you trust its URL, ${takeOverHint}`,
    };
  }
}

/**
 * The caller as the owner of a subscription.
 * @param needsRights If false, the owner only bears the per-client limits, and an access token stands for its creator.
 * @throws {TailraceError} `denied`
 */
export function asOwner(caller: Caller | undefined, what: string, needsRights = true): TokenCreator {
  const subject = caller?.subject ?? anonymous;
  const { claims: _, ...owner } = subject.creator ?? subject;
  if (subject.creator === undefined || !needsRights) return { ...owner, roles: [] };
  const why = "an access token can't own a subscription with a URL or dead letters, which would outlive it";
  throw new TailraceError("denied", { what, why, todo: "Use a certificate or a JWT" });
}
