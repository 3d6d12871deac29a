import * as fs from "node:fs";
import { type Client, createClient as createServiceClient, type Interceptor } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { NotReachedError } from "../base/http2-errors.ts";
import type { TlsPaths } from "../base/tls-options.ts";
import { createClient, type NodeClient, NotConnectedError, toRequestError } from "../client/index.ts";
import { Http2Session } from "../host/http2-session.ts";
import { readAuthorities, readKeys, type TlsKeys } from "../host/tls-files.ts";
import { ConsumerService } from "../wire/gen/tailrace/v1/consumer_pb.ts";
import { DebugService } from "../wire/gen/tailrace/v1/debug_pb.ts";
import { type BearerToken, checkMayHaveToken } from "./bearer-token.ts";
import { givenCredentials } from "./credentials.ts";
import { CommandError, OutputClosedError } from "./exit.ts";

/** The services that commands call. */
export interface CommandClient extends NodeClient {
  readonly consumers: Client<typeof ConsumerService>;
  readonly debug: Client<typeof DebugService>;
}

/** A client, and how to hang up. */
export interface Connection {
  readonly client: CommandClient;
  /** Whether the next call would show a newer token than the last one, or a newer certificate. */
  hasNewCredential(): boolean;
  close(): void;
}

export interface ConnectOptions {
  /** For a call that makes the node pause: how long it may answer no ping. */
  readonly silenceMaxMs?: number;
}

/** Largest message to take: a read's answer of one batch of 8 MiB, with room for the fields beside it. */
const messageMaxBytes = 16 << 20;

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
 * Connects at the first request. Speaks Connect, which costs both sides less than gRPC, over HTTP/2, without packing.
 * @throws {CommandError} The connection is not encrypted, and there is a token to show.
 */
export function connectTo(server: string, { silenceMaxMs }: ConnectOptions = {}): Connection {
  const credentials = givenCredentials();
  const { token } = credentials;
  if (token !== undefined) checkMayHaveToken(server);
  const session = new Http2Session(
    new URL(server).origin,
    (message, isRefused, cause) =>
      new NotConnectedError(message, { cause: new NotReachedError(message, isRefused, cause) }),
    () => readCertificates(credentials),
    silenceMaxMs,
  );
  let shown = versionOf(credentials);
  const hasNewCertificate = () => versionOf(credentials, shown) !== shown;
  const renewing: Interceptor = (next) => async (request) => {
    if (hasNewCertificate()) {
      shown = versionOf(credentials);
      session.renew();
    }
    return await next(request);
  };
  const transport = createConnectTransport({
    httpVersion: "2",
    baseUrl: server,
    sessionManager: session,
    acceptCompression: [],
    interceptors: [renewing, ...(token === undefined ? [] : [authorizing(token)])],
    readMaxBytes: messageMaxBytes,
  });
  return {
    client: {
      ...createClient(transport),
      consumers: createServiceClient(ConsumerService, transport),
      debug: createServiceClient(DebugService, transport),
    },
    hasNewCredential: () => token?.hasNew() === true || hasNewCertificate(),
    close: () => session.close(),
  };
}

/**
 * Changes with the files of the certificate, which may be pipes that can be read once.
 * @param otherwise Returned if a file is missing.
 */
function versionOf({ cert, key }: Partial<TlsPaths>, otherwise = ""): string {
  if (cert === undefined || key === undefined) return "";
  try {
    const files = [cert, key].map((file) => fs.statSync(file));
    return files.map(({ ino, size, mtimeMs }) => `${ino} ${size} ${mtimeMs}`).join();
  } catch {
    return otherwise;
  }
}

function authorizing(shown: BearerToken): Interceptor {
  return (next) => async (request) => {
    request.header.set("authorization", `Bearer ${shown.forCall()}`);
    return await next(request);
  };
}

/** A failure of a request as a RequestError. One of the command's own, such as an output that was closed, stays as it is. */
export function requestFailure(error: unknown): unknown {
  return error instanceof CommandError || error instanceof OutputClosedError ? error : toRequestError(error);
}

/** Calls the node, then closes the connection. @throws {RequestError} The request failed. */
export async function withClient<T>(
  server: string,
  call: (client: CommandClient) => Promise<T>,
  options: ConnectOptions = {},
): Promise<T> {
  const { client, close } = connectTo(server, options);
  try {
    return await call(client);
  } catch (error) {
    throw requestFailure(error);
  } finally {
    close();
  }
}
