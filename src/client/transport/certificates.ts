/**
 * The certificates that an application passes to `http2()` or `grpc()`.
 * @module
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { barePem } from "../../base/credential-text.ts";
import { decodeText } from "../../base/text-file.ts";

/** Contents of PEM files. */
export interface Certificates {
  /** The authorities that the client trusts. Default: those of the runtime. */
  readonly ca?: string | Uint8Array | undefined;
  /** The client's certificate. */
  readonly cert?: string | Uint8Array | undefined;
  /** The private key of the client's certificate. */
  readonly key?: string | Uint8Array | undefined;
}

/** Certificates that have been checked. */
export interface Keys {
  readonly ca?: string;
  readonly cert?: string;
  readonly key?: string;
}

/**
 * Returns the source of each new connection's certificates: every read of `keys` calls the application's function.
 * @throws {Error} The first certificates can't be used.
 */
export function renewable(certificates: Certificates | (() => Certificates)): { readonly keys: Keys } {
  if (typeof certificates !== "function") return { keys: checked(certificates) };
  let keys = checked(certificates());
  return {
    get keys() {
      try {
        keys = checked(certificates());
      } catch {
        // Keep the previous certificates: while the files are being replaced, the certificate and the key may not
        // match.
      }
      return keys;
    },
  };
}

function checked(certificates: Certificates): Keys {
  if (certificates instanceof Promise)
    throw new TypeError("The certificates function must be synchronous, but it returned a promise");
  const keys: { ca?: string; cert?: string; key?: string } = {};
  for (const name of ["ca", "cert", "key"] as const) {
    const given = certificates[name];
    if (given === undefined) continue;
    keys[name] = barePem(decodeText(Buffer.from(given)));
    if (!keys[name].includes("-----BEGIN "))
      throw new TypeError(`${name} is not in PEM format. Give the contents of the file, not its path`);
  }
  const { cert, key } = keys;
  if ((cert === undefined) !== (key === undefined)) throw new TypeError("A client certificate needs both cert and key");
  if (cert && key && !new X509Certificate(cert).checkPrivateKey(createPrivateKey(key))) {
    throw new TypeError("key is not the private key of cert");
  }
  createSecureContext(keys);
  return keys;
}
