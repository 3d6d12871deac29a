/**
 * The stage that reads the node's certificates and key sets. `tailrace doctor` runs it too.
 * @module
 */
import type { Logger } from "pino";
import { issuerKeysOf, type JwtSettings, JwtVerifier } from "../access/jwt.ts";
import type { TlsOptions } from "../base/tls-options.ts";
import type { Host } from "../host/host.ts";
import { type CertificateUse, type TlsFileError, TlsFiles } from "../host/tls-files.ts";
import { withoutKeys } from "../server/service/auth/security-notices.ts";
import type { NodeOptions } from "./options.ts";
import { StartError } from "./start-checks.ts";

interface OpenTls {
  readonly files: TlsFiles;
  readonly isRequired: boolean;
}

/** Certificates and key sets of the node, for clients and for other nodes. */
export interface Credentials {
  readonly tls: OpenTls | undefined;
  readonly peerTls: OpenTls | undefined;
  readonly tokens: JwtVerifier | undefined;
  close(): void;
}

/** @throws {TlsFileError | StartError} A file can't be used. */
export async function openCredentials(options: NodeOptions & { logger: Logger }, host: Host): Promise<Credentials> {
  const { tls, cluster, tokens, logger } = options;
  const opened: { close(): void }[] = [];
  const close = () => {
    for (const one of opened) one.close();
  };
  const openTls = async ({ isRequired = true, ...paths }: TlsOptions, use: CertificateUse): Promise<OpenTls> => {
    const onUnusable = ({ message, todo }: TlsFileError) =>
      logger.error(`Ignoring the changed certificate files: ${message}. ${todo}`);
    const files = await TlsFiles.open(paths, { clock: host.clock, use, onUnusable });
    opened.push(files);
    const connections = use === "peer" ? "connections between nodes" : "client connections";
    files.onChange((changed) => logger.info(`New ${connections} use the changed ${changed.join(", ")}`));
    return { files, isRequired };
  };
  try {
    return {
      tls: tls && (await openTls(tls, "server")),
      peerTls: cluster?.peerTls && (await openTls(cluster.peerTls, "peer")),
      tokens: tokens && (await openTokens(tokens, host, (verifier) => opened.push(verifier))),
      close,
    };
  } catch (error) {
    close();
    throw error;
  }
}

/**
 * Creates the JWT verifier. An unreachable key server doesn't prevent startup, because it may be down only briefly. An
 * unusable key file prevents startup, because that is a configuration error.
 * @throws {StartError}
 */
async function openTokens(
  settings: JwtSettings,
  host: Host,
  opened: (verifier: JwtVerifier) => void,
): Promise<JwtVerifier> {
  let verifier: JwtVerifier;
  try {
    verifier = new JwtVerifier(settings, { clock: host.clock, lookup: host.network.lookup });
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw new StartError(`Cannot accept tokens: ${error.message}`, "Change the flags that begin with --jwt");
  }
  opened(verifier);
  for (const { keySet, issuers } of issuerKeysOf(settings)) {
    if ("url" in keySet) continue;
    const status = await verifier.nextKeySetStatus(issuers[0] ?? "");
    const { source, keys, failure } = status;
    if (keys > 0) continue;
    throw new StartError(
      `Cannot use the key set ${source} (--jwt-keys): ${failure ?? `it ${withoutKeys(status)}`}`,
      "Name a file with the public keys of the issuer (JWKS)",
    );
  }
  return verifier;
}
