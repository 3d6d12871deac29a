/**
 * Authenticates requests by client certificate or bearer token. A token takes precedence, because a gateway presents
 * its own certificate along with the tokens of its users.
 * @module
 */

import { isAccessToken } from "../../../access/access-token.ts";
import { bearerToken } from "../../../access/bearer-token.ts";
import { anonymousCaller, type Caller, decodeCaller } from "../../../access/caller.ts";
import type { JwtVerifier } from "../../../access/jwt.ts";
import { serialNumberOf, serialPrefix } from "../../../access/serial-number.ts";
import type { Subject } from "../../../access/subject.ts";
import { TokenError } from "../../../access/token-error.ts";
import { present } from "../../../base/assert.ts";
import { administratorRole, rolesIn, subjectNameOf, urisIn, whyNoClient } from "../../../certs/identity.ts";
import type { Clock } from "../../../host/clock.ts";
import type { ClientCertificate, Exchange } from "../../../http/exchange.ts";
import { TailraceError } from "../../../model/errors.ts";
import { forwardedCallerHeader } from "../../../protocol/forwarded-headers.ts";
import type { Channel } from "../call/channel.ts";
import { hasIgnoredSession, sessionToken } from "./browser-session.ts";
import { cannotAuthenticateYet, expired, noCredential, policyUnknown, unauthenticated } from "./caller-errors.ts";
import type { OpenCalls } from "./open-calls.ts";
import type { Permissions } from "./permissions.ts";
import { ScopeGate } from "./scope-gate.ts";

/** The parts of a request that authentication reads. */
export type Credentials = Pick<Exchange, "certificate" | "header" | "isForwarded"> &
  Partial<Pick<Exchange, "hasBypassedProxies" | "closeConnection" | "clientAddress">>;

/** A request that waits for admission. */
export type Arrival = Channel &
  Credentials &
  Pick<Exchange, "unreadBytes" | "onUnread" | "usesConnection" | "discardBody">;

export interface CallersOptions {
  readonly clock: Clock;
  /** Whether the node accepts client certificates. */
  readonly acceptsCertificates: boolean;
  /** If absent, the node accepts only the cluster's access tokens. */
  readonly tokens?: JwtVerifier | undefined;
  readonly permissions: Pick<
    Permissions,
    "hasPolicy" | "servesAnonymous" | "knowledge" | "isOnCopy" | "whyBlocked" | "namedClaims" | "standingOf"
  >;
  readonly openCalls: Pick<OpenCalls, "renewals" | "accessTokens" | "signers">;
}

const useClientCertificate = 'Use a client certificate, such as one from "tailrace certs issue client"';
const bearerScheme = /^bearer +(.*)/i;

export class Callers {
  readonly scopeGate: ScopeGate;
  readonly #options: CallersOptions;
  /** Cached, so that all requests on a connection share one `Caller` for the connection's certificate. */
  readonly #byCertificate = new WeakMap<ClientCertificate, Caller>();
  readonly #admitted = new WeakMap<Credentials, Caller>();
  readonly #blocked = new WeakMap<Credentials, Caller>();

  constructor(options: CallersOptions) {
    this.#options = options;
    this.scopeGate = new ScopeGate(options.clock);
  }

  /** Whether the node is open: it can't authenticate callers and has no policy, so it allows everything. */
  get isOpen(): boolean {
    const { acceptsCertificates, tokens, permissions } = this.#options;
    const hasPolicy = permissions.hasPolicy || permissions.knowledge === "none";
    return !acceptsCertificates && tokens === undefined && !hasPolicy;
  }

  get acceptsCertificates(): boolean {
    return this.#options.acceptsCertificates;
  }

  /** The caller of a request that was admitted. Undefined if the node is open. */
  of(request: Credentials): Caller | undefined {
    return this.isOpen && !request.isForwarded ? undefined : this.#admitted.get(request);
  }

  /** The caller of a request, whether or not it was admitted. Undefined if authentication failed. */
  identified(request: Credentials): Caller | undefined {
    return this.#admitted.get(request) ?? this.#blocked.get(request);
  }

  /** Whether the operator has given this subject the smaller limits of a user. */
  hasUserLimits(subject: Subject): boolean {
    const { tokens, permissions } = this.#options;
    return tokens?.isOfUserIssuer(subject.creator ?? subject) === true && permissions.standingOf(subject) !== "backend";
  }

  /** Whether the subject is one of an application's many users, by the policy or by its issuer. */
  isUser(subject: Subject): boolean {
    return this.#options.permissions.standingOf(subject) === "user" || this.hasUserLimits(subject);
  }

  /** Whether an `authorization` header has a token whose check needs no wait. */
  isVerified(header: string): boolean {
    const { tokens, openCalls } = this.#options;
    const token = bearerScheme.exec(header)?.[1] ?? "";
    if (!isAccessToken(token)) return tokens?.isCached(token) === true;
    const caller = openCalls.accessTokens.known(token);
    return caller !== undefined && openCalls.signers.whyNot(caller.subject) === undefined;
  }

  /** Whether a request was not admitted. Such a client must learn nothing about the node. */
  isUnadmitted(request: Credentials): boolean {
    return request.hasBypassedProxies || (!this.isOpen && !this.#admitted.has(request));
  }

  /**
   * Calls `serve` if the caller is authenticated and not blocked. This happens synchronously, unless a token must be
   * verified first. A forwarded request was authenticated by the forwarding node, and names its caller in a header.
   */
  admit(request: Credentials, serve: () => void, reject: (error: unknown) => void): void {
    const rejectCaller = (error: unknown) => {
      const { certificate, isForwarded } = request;
      // Close the connection if its certificate was rejected, because the client can present a renewed certificate only
      // on a new connection.
      const isFinal = !(error instanceof TailraceError && error.reason === "not_ready");
      if (isFinal && certificate !== undefined && !isForwarded && authorizationOf(request) === undefined)
        request.closeConnection?.();
      reject(error);
    };
    const admitted = (caller: Caller) => {
      const blocked = this.#options.permissions.whyBlocked(caller);
      if (blocked !== undefined) {
        this.#blocked.set(request, caller);
        return rejectCaller(blocked);
      }
      this.#admitted.set(request, caller);
      serve();
    };
    if (request.isForwarded) {
      const caller = request.header(forwardedCallerHeader);
      if (caller === undefined) serve();
      else admitted(decodeCaller(caller));
      return;
    }
    if (this.isOpen || this.#admitted.has(request)) {
      serve();
      return;
    }
    let caller: Caller | Promise<Caller>;
    try {
      caller = this.identify(request);
    } catch (error) {
      rejectCaller(error);
      return;
    }
    if (caller instanceof Promise) {
      caller.then((known) => {
        this.#options.openCalls.renewals.add(known);
        admitted(known);
      }, reject);
    } else admitted(caller);
  }

  /**
   * Returns the caller, or a promise if a token has to be checked.
   * @throws {TailraceError} `unauthenticated`. The promise may reject with this error too.
   */
  identify(credentials: Credentials): Caller | Promise<Caller> {
    const { tokens, acceptsCertificates } = this.#options;
    const header = credentials.header("authorization");
    const bearer = authorizationOf(credentials);
    if (bearer !== undefined && (tokens !== undefined || namesAccessToken(bearer)))
      return this.#fromToken(bearer, credentials);
    // Reject any other `authorization` header, even if the request has a certificate. A gateway forwards the headers of
    // its users, and those users must not get the permissions of the gateway's certificate.
    if (header !== undefined && acceptsCertificates) {
      const todo = 'Omit the authorization header, or send a token from "tailrace tokens create"';
      throw unauthenticated("the only tokens that this node accepts are the cluster's access tokens", todo);
    }
    if (credentials.certificate !== undefined) return this.#fromCertificate(credentials.certificate);
    if (header === undefined && this.#options.permissions.servesAnonymous) return anonymousCaller;
    if (hasIgnoredSession(credentials)) {
      throw unauthenticated(
        "the session cookie is valid only for pages of the node's own origin, " +
          "and the request lacks the header Sec-Fetch-Site: same-origin",
        "Use a page of the node's origin and a current browser, or send the token in the authorization header",
      );
    }
    const { knowledge, isOnCopy } = this.#options.permissions;
    throw knowledge !== "current"
      ? policyUnknown(isOnCopy)
      : noCredential({ certificates: acceptsCertificates, tokens: tokens !== undefined });
  }

  async #fromToken(header: string, credentials: Credentials): Promise<Caller> {
    const { tokens, openCalls, permissions } = this.#options;
    try {
      const token = bearerToken(header);
      if (!isAccessToken(token)) {
        const verifier = present(tokens, "a JWT is checked only on a node with a key set");
        const verified = await verifier.verify(token, permissions.namedClaims);
        const isGated = verified.subject.scope !== undefined && permissions.whyBlocked(verified) === undefined;
        if (isGated && permissions.knowledge === "current") await this.scopeGate.pass();
        return verified;
      }
      const caller = await openCalls.accessTokens.verify(token, credentials);
      const withdrawn = await openCalls.signers.confirm(caller.subject);
      if (withdrawn !== undefined) throw withdrawn;
      return caller;
    } catch (error) {
      if (!(error instanceof TokenError)) throw error;
      const { reason, message: why, todo } = error;
      if (reason !== "key_set_unavailable") throw unauthenticated(why, todo);
      throw cannotAuthenticateYet(why, todo);
    }
  }

  #fromCertificate(certificate: ClientCertificate): Caller {
    const known = this.#byCertificate.get(certificate) ?? callerOf(certificate);
    this.#byCertificate.set(certificate, known);
    if (known.expiresAtMicros <= this.#options.clock.nowMicros()) throw expired();
    const withdrawn = this.#options.openCalls.signers.whyNot(known.subject);
    if (withdrawn !== undefined) throw withdrawn;
    return known;
  }
}

/**
 * The `authorization` header. A token from the session cookie or from basic authentication is returned as a bearer
 * token.
 */
export function authorizationOf(credentials: Credentials): string | undefined {
  const header = credentials.header("authorization");
  const token = header === undefined ? sessionToken(credentials) : passwordToken(header);
  return token === undefined ? header : `Bearer ${token}`;
}

/** Whether a request has no credential of any kind, and reached the node in a way that clients may use. */
export function isPlainlyAnonymous(request: Credentials): boolean {
  if (request.isForwarded || request.hasBypassedProxies || hasIgnoredSession(request)) return false;
  return (request.certificate ?? authorizationOf(request)) === undefined;
}

/**
 * The password of basic authentication, if it is an access token: some log shippers support only basic authentication.
 */
function passwordToken(header: string): string | undefined {
  const [, encoded] = /^basic +([\w+/]+=*)$/i.exec(header) ?? [];
  if (encoded === undefined) return undefined;
  const [, password = ""] = /^[^:]*:(.*)$/.exec(Buffer.from(encoded, "base64").toString()) ?? [];
  return isAccessToken(password) ? password : undefined;
}

/**
 * Names from rejected credentials, as a clue for operators: the id of an access token, and the serial number and name
 * of a certificate. They are unverified, so anyone can forge them.
 */
export function unverifiedNames(credentials: Credentials): string {
  const { certificate } = credentials;
  const [, id] = /^bearer +tailrace_([0-9a-f]{16})_/i.exec(authorizationOf(credentials) ?? "") ?? [];
  const names = id === undefined ? [] : [`token:${id}`];
  if (certificate !== undefined) {
    const { name, serialNumber } = subjectOf(certificate, []);
    // The name comes last, because it is the only part that can contain spaces.
    names.push(`${serialPrefix}${serialNumber}`, name);
  }
  return names.join(" ");
}

function namesAccessToken(header: string): boolean {
  return isAccessToken(bearerScheme.exec(header)?.[1] ?? "");
}

/** The subject that a certificate names. This function doesn't check whether the certificate is trusted. */
export function subjectOf(certificate: ClientCertificate, roles: readonly string[]): Subject {
  return {
    name: subjectNameOf(certificate),
    roles,
    isAdministrator: roles.includes(administratorRole),
    serialNumber: serialNumberOf(certificate.serialNumber) ?? "",
    signers: certificate.signers,
  };
}

/** @throws {TailraceError} The certificate is not trusted. */
function callerOf(certificate: ClientCertificate): Caller {
  const { alternativeNames, problem, expiresMs } = certificate;
  if (problem !== undefined) throw untrusted(problem);
  const why = whyNoClient(certificate);
  if (why !== undefined) throw unauthenticated(why, useClientCertificate);
  return { subject: subjectOf(certificate, rolesIn(urisIn(alternativeNames))), expiresAtMicros: expiresMs * 1_000 };
}

/** @param problem OpenSSL's verification error. */
function untrusted(problem: string): TailraceError {
  switch (problem) {
    case "CERT_HAS_EXPIRED":
      return unauthenticated(
        "the client's certificate has expired",
        'Renew it, for example with "tailrace certs renew"',
      );
    case "CERT_NOT_YET_VALID":
      return unauthenticated("the client's certificate is not valid yet", "Check the clocks of both machines");
    case "INVALID_PURPOSE":
      return unauthenticated("the certificate is not valid for client authentication", useClientCertificate);
    default:
      return unauthenticated(
        `the client's certificate is not trusted (${problem})`,
        "Append any intermediate certificates to its file, or use one signed by an authority in this node's --client-ca",
      );
  }
}
