/**
 * Whether the node still trusts the key that vouched for a caller: that of an authority in `--client-ca`, or a key of a
 * JWT issuer. Connections, open calls and access tokens outlive the check of a credential, but not that trust.
 * @module
 */
import type { JwtVerifier } from "../../../access/jwt.ts";
import { isFromJwt, type Subject } from "../../../access/subject.ts";
import type { TlsFiles } from "../../../host/tls-files.ts";
import { authoritiesOf } from "../../../http/authorities.ts";
import { TailraceError } from "../../../model/errors.ts";

export interface TrustSources {
  readonly files?: Pick<TlsFiles, "keys" | "onChange"> | undefined;
  readonly tokens?: JwtVerifier | undefined;
}

const what = "Cannot serve the request";
const retryAfterMs = 1_000;

export class Signers {
  readonly #onChange: () => void;
  #sources: TrustSources = {};

  /** @param onChange Called when callers that were already accepted must be checked again with `whyNot`. */
  constructor(onChange: () => void) {
    this.#onChange = onChange;
  }

  follow(sources: TrustSources): void {
    this.#sources = sources;
    sources.files?.onChange(this.#onChange);
    sources.tokens?.onChange(this.#onChange);
  }

  /**
   * The error for a subject whose credential rests on a key that is no longer trusted. Undefined if it is trusted, or
   * if this node has no means to check that kind of credential: every node accepts access tokens.
   */
  whyNot(subject: Subject): TailraceError | undefined {
    const holder = subject.creator ?? subject;
    if (holder.signers === undefined) return undefined;
    const { files, tokens } = this.#sources;
    if (!isFromJwt(holder)) {
      const isTrusted = files?.keys.ca === undefined || authoritiesOf(files.keys).hasAny(holder.signers);
      return isTrusted ? undefined : withdrawn(subject);
    }
    switch (tokens?.trustIn(holder)) {
      case undefined:
      case "trusted":
        return undefined;
      case "withdrawn":
        return withdrawn(subject);
      case "unknown":
        return withoutKeySet();
    }
  }

  /** Like `whyNot`, for a subject that another node has authenticated. That node may know a newer key set. */
  async confirm(subject: Subject): Promise<TailraceError | undefined> {
    if (this.whyNot(subject) === undefined) return undefined;
    await this.#sources.tokens?.reloadKeysOf(subject.creator ?? subject);
    return this.whyNot(subject);
  }
}

function withdrawn(subject: Subject): TailraceError {
  const [credential, source, todo] = isFromJwt(subject.creator ?? subject)
    ? ["token", "a key that is not in this node's key set", "Get a new token from the issuer"]
    : ["certificate", "an authority that is not in this node's --client-ca", "Connect again with a new certificate"];
  const words =
    subject.creator === undefined
      ? { why: `the caller's ${credential} was signed by ${source} anymore`, todo }
      : {
          why: `the access token was created with a ${credential} that was signed by ${source}`,
          todo: "Ask the token's creator for a new one",
        };
  return new TailraceError("unauthenticated", { what, ...words });
}

function withoutKeySet(): TailraceError {
  const why = "the node has no current key set to check the caller with";
  const todo = "Try again later; if the error persists, tell the node's operator";
  return new TailraceError("not_ready", { what, why, todo }, { retryAfterMs });
}
