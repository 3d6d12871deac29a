import * as fs from "node:fs";
import { checkServerIdentity } from "node:tls";
import { type Client, createClient as createServiceClient, type Transport } from "@connectrpc/connect";
import type { TlsPaths } from "../../base/tls-options.ts";
import { createClient, type NodeClient, toRequestError } from "../../client/index.ts";
import { createFetchTransport, type PostRequest, type PostResponse } from "../../client/transport/fetch-transport.ts";
import { connectionWindowBytes, postOver } from "../../client/transport/http2-post.ts";
import { systemClock } from "../../host/clock.ts";
import { readAuthorities, readKeys, type TlsKeys } from "../../host/tls-files.ts";
import { type ClientTls, Http2Client } from "../../http/http2-client.ts";
import type { SecuredConnection } from "../../http/secured-connection.ts";
import { ArchiveService } from "../../wire/gen/tailrace/v1/archive_pb.ts";
import { DebugService } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import { LogService } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { type BearerToken, checkMayHaveToken } from "./bearer-token.ts";
import { type Credentials, givenCredentials } from "./credentials.ts";
import { isExplained, OutputClosedError } from "./exit.ts";
import { BodyTooLargeError } from "./proxy-limit.ts";

/** The services that commands call. */
export interface CommandClient extends NodeClient {
  readonly debug: Client<typeof DebugService>;
  readonly archive: Client<typeof ArchiveService>;
}

export interface Connection<Services = CommandClient> {
  readonly client: Services;
  /** Whether the next call would present a newer token or certificate than the last one. */
  hasNewCredential(): boolean;
  close(): void;
}

export interface ConnectOptions {
  /** How long pings may go unanswered. Defaults to 10 s. Raise it for a call that makes the node pause. */
  readonly silenceMaxMs?: number;
  /** Default: those of the command. */
  readonly credentials?: Credentials;
}

/**
 * After a certificate renewal, open calls keep their old connection until they end. To make that grace period
 * effectively unlimited, use the longest delay that timers support.
 */
const renewalGraceMs = 2 ** 31 - 1;

/**
 * Reads the files of a client's certificate and of the authorities that it trusts.
 * @throws {TlsFileError}
 */
export async function readCertificates({ ca, cert, key }: Partial<TlsPaths>): Promise<Partial<TlsKeys>> {
  return {
    ...(cert === undefined || key === undefined ? {} : await readKeys({ cert, key }, "client")),
    ...(ca === undefined ? {} : { ca: await readAuthorities(ca) }),
  };
}

/**
 * Returns a client of exactly one node, which connects on its first request.
 * @throws {CommandError} The connection is not encrypted, and there is a token to send.
 */
export function connectTo(server: string, options: ConnectOptions = {}): Connection {
  const transports = new NodeTransports(options);
  return {
    client: servicesOver(transports.to(server)),
    hasNewCredential: () => transports.hasNewCredential(),
    close: () => transports.close(),
  };
}

export function servicesOver(transport: Transport): CommandClient {
  return {
    ...createClient(transport),
    debug: createServiceClient(DebugService, transport),
    archive: createServiceClient(ArchiveService, transport),
  };
}

/**
 * Transports that present the command's credentials. They speak uncompressed Connect over HTTP/2, which costs both
 * sides less than gRPC.
 */
export class NodeTransports {
  readonly #token: BearerToken | undefined;
  readonly #tls: RenewingTls;
  readonly #pingIntervalMs: number;
  /** By origin. */
  readonly #clients = new Map<string, Http2Client>();
  /** The credentials of the command's latest append or read. */
  #presented: { readonly token: string | undefined; readonly certificateVersion: string };

  constructor({ silenceMaxMs = 10_000, credentials = givenCredentials() }: ConnectOptions = {}) {
    this.#token = credentials.token;
    this.#tls = new RenewingTls(credentials);
    this.#presented = { token: this.#token?.current(), certificateVersion: this.#tls.loadedCertificateVersion };
    this.#pingIntervalMs = silenceMaxMs / 2;
  }

  /** @throws {CommandError} The connection is not encrypted, and there is a token to send. */
  to(server: string): Transport {
    if (this.#token !== undefined) checkMayHaveToken(server);
    const { origin } = new URL(server);
    const options = { clock: systemClock, tls: this.#tls, connectionWindowBytes, pingIntervalMs: this.#pingIntervalMs };
    const http2 = this.#clients.get(origin) ?? new Http2Client(origin, options);
    this.#clients.set(origin, http2);
    return createFetchTransport({ baseUrl: server, post: (url, request) => this.#post(http2, url, request) });
  }

  hasNewCredential(): boolean {
    const { token, certificateVersion } = this.#presented;
    return this.#token?.current() !== token || this.#tls.currentCertificateVersion() !== certificateVersion;
  }

  close(): void {
    for (const http2 of this.#clients.values()) http2.close();
  }

  async #post(http2: Http2Client, url: string, request: PostRequest): Promise<PostResponse> {
    await this.#tls.load();
    const token = this.#token?.current();
    if (token !== undefined) request.headers.set("authorization", `Bearer ${token}`);
    // Discovery and keep-alives run in the background. If they counted, an open call would not learn that its
    // credential is outdated.
    if (url.includes(`/${LogService.typeName}/`)) {
      this.#presented = { token, certificateVersion: this.#tls.loadedCertificateVersion };
    }
    const response = await postOver(http2, url, request);
    // Status 413 on a streaming call must come from a proxy, because a node sends the errors of such calls with status
    // 200. Report it here: the transport handles status 413 only for unary calls.
    if (response.status !== 413 || request.body instanceof Uint8Array) return response;
    await response.body?.cancel();
    throw new BodyTooLargeError(url);
  }
}

/** Picks up changes to the certificate files: after a change, the next call opens a new connection. */
class RenewingTls implements ClientTls {
  readonly isRequired = true;
  readonly checkServer = checkServerIdentity;
  readonly connections = new Set<SecuredConnection>();
  readonly files: { keys: Partial<TlsKeys> } = { keys: {} };
  readonly #paths: Partial<TlsPaths>;
  #certificateVersion: string;
  #authorityVersion: string;
  #loaded: Promise<void> | undefined;

  constructor(paths: Partial<TlsPaths>) {
    this.#paths = paths;
    this.#certificateVersion = versionOf([paths.cert, paths.key]);
    this.#authorityVersion = versionOf([paths.ca]);
  }

  get loadedCertificateVersion(): string {
    return this.#certificateVersion;
  }

  currentCertificateVersion(): string {
    return versionOf([this.#paths.cert, this.#paths.key], this.#certificateVersion);
  }

  /** Reads the files for the first call, and again when they have changed. */
  load(): Promise<void> {
    const authorityVersion = versionOf([this.#paths.ca], this.#authorityVersion);
    const certificateVersion = this.currentCertificateVersion();
    if (this.#loaded === undefined) this.#loaded = this.#read();
    else if (authorityVersion !== this.#authorityVersion || certificateVersion !== this.#certificateVersion) {
      this.#authorityVersion = authorityVersion;
      this.#certificateVersion = certificateVersion;
      const previous = this.#loaded;
      // While the files are being replaced, the certificate and key briefly don't match. Keep the previous ones then.
      this.#loaded = this.#read().catch(() => previous);
    }
    return this.#loaded;
  }

  async #read(): Promise<void> {
    this.files.keys = await readCertificates(this.#paths);
    for (const connection of this.connections) connection.close(renewalGraceMs);
  }
}

/**
 * Returns a string that changes when one of the files does. Doesn't read them: a pipe can be read only once.
 * @param otherwise Returned if a file is missing.
 */
function versionOf(paths: readonly (string | undefined)[], otherwise = ""): string {
  try {
    const files = paths.flatMap((path) => (path === undefined ? [] : fs.statSync(path)));
    return files.map(({ ino, size, mtimeMs }) => `${ino} ${size} ${mtimeMs}`).join();
  } catch {
    return otherwise;
  }
}

/**
 * Converts the failure of a request to a RequestError. The command's own errors, such as a closed output, stay as they
 * are.
 */
export function requestFailure(error: unknown): unknown {
  return isExplained(error) || error instanceof OutputClosedError ? error : toRequestError(error);
}

/** Calls exactly one node, then closes the connection. @throws {RequestError} The request failed. */
export async function withClient<T>(
  server: string,
  call: (client: CommandClient) => Promise<T>,
  options: ConnectOptions = {},
): Promise<T> {
  return await closingAfter(connectTo(server, options), call);
}

/** Uses the connection, then closes it. @throws {RequestError} The request failed. */
export async function closingAfter<Services, T>(
  { client, close }: Pick<Connection<Services>, "client" | "close">,
  call: (client: Services) => Promise<T>,
): Promise<T> {
  try {
    return await call(client);
  } catch (error) {
    throw requestFailure(error);
  } finally {
    close();
  }
}

/** Requests the pages of a list, one after another. */
export async function* pagesOf<Page extends { readonly nextPageToken: string }>(
  request: (pageToken: string) => Promise<Page>,
): AsyncGenerator<Page, void> {
  let pageToken = "";
  do {
    const page = await request(pageToken);
    yield page;
    pageToken = page.nextPageToken;
  } while (pageToken !== "");
}
