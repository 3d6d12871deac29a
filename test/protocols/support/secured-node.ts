/**
 * A node with certificates, tokens and an access policy, and callers with each kind of credential.
 * @module
 */

import * as fs from "node:fs";
import * as https from "node:https";
import * as path from "node:path";
import type { SecureContextOptions } from "node:tls";
import { type DescMethod, fromJson, isMessage, type JsonObject, toJson } from "@bufbuild/protobuf";
import { ConnectError, type Transport } from "@connectrpc/connect";
import { codeToString } from "@connectrpc/connect/protocol-connect";
import { createConnectTransport, createGrpcTransport, createGrpcWebTransport } from "@connectrpc/connect-node";
import type { JWTPayload } from "jose";
import { JwtVerifier } from "../../../src/access/jwt.ts";
import { formatPolicy, type Policy } from "../../../src/access/policy.ts";
import { errorOf } from "../../../src/client/append/joined-appends.ts";
import { type Clock, systemClock } from "../../../src/host/clock.ts";
import { lookupToConnect } from "../../../src/host/name-lookup.ts";
import { OpenCalls } from "../../../src/server/service/auth/open-calls.ts";
import { Permissions } from "../../../src/server/service/auth/permissions.ts";
import { ErrorDetailSchema } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { AppendManyResponseSchema } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { KeepAliveManyResponseSchema } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { type CertificateFiles, TestAuthority } from "../../support/certificates.ts";
import { openFolder } from "../../support/data-folder.ts";
import { Http2Session } from "../../support/http2-session.ts";
import { keySetText, type SigningKey, signingKey, signToken } from "../../support/key-server.ts";
import { streamsOf } from "../../support/streams.ts";
import { asObject, type Outcome } from "./callers.ts";
import { startTestNode, type TestNode, type TestNodeOptions } from "./test-node.ts";

export interface Credential {
  readonly tls: SecureContextOptions;
  readonly headers: Readonly<Record<string, string>>;
}

export const issuer = "https://login.example.com";
export const audience = "tailrace";

interface SigningKeys {
  readonly ec: SigningKey;
  readonly rsa: SigningKey;
}

/** The certificates and keys that a secured node trusts. */
export class Credentials {
  readonly authority: TestAuthority;
  readonly server: CertificateFiles;
  readonly keySet: string;
  readonly signingKey: SigningKey;
  /** Another key of the set. */
  readonly rsaKey: SigningKey;

  private constructor(authority: TestAuthority, server: CertificateFiles, keySet: string, keys: SigningKeys) {
    this.authority = authority;
    this.server = server;
    this.keySet = keySet;
    this.signingKey = keys.ec;
    this.rsaKey = keys.rsa;
  }

  /** @param folder Holds the certificate and key files. It must exist until the node is closed. */
  static async create(folder: string): Promise<Credentials> {
    const authority = await TestAuthority.create(folder);
    const keys = { ec: await signingKey("ec"), rsa: await signingKey("rsa", "RS256") };
    const keySet = path.join(folder, "keys.json");
    fs.writeFileSync(keySet, keySetText(keys.ec.jwk, keys.rsa.jwk));
    return new Credentials(authority, await authority.server(), keySet, keys);
  }

  /** Trusts the node, and presents no credential. */
  get none(): Credential {
    return { tls: { ca: this.authority.pem }, headers: {} };
  }

  async certificate(name: string, options: CertificateOptions = {}): Promise<Credential> {
    const { by = this.authority, state, lifetimeMs, roles = [] } = options;
    const { certificate: cert, key } = await by.make({ kind: "client", name, roles }, state, lifetimeMs);
    return { tls: { ...this.none.tls, cert, key }, headers: {} };
  }

  /** Returns a verifier that accepts the tokens from `token()`. */
  verifier(clock: Clock): JwtVerifier {
    const accepted = { issuers: [issuer], audiences: [audience], rolesClaim: "roles", clockToleranceMs: 0 };
    return new JwtVerifier({ keySet: { file: this.keySet }, ...accepted }, { clock, lookup: lookupToConnect });
  }

  /** @param claims Override the valid defaults. */
  async token(sub: string, claims: JWTPayload = {}, key = this.signingKey): Promise<Credential> {
    const exp = Math.floor(Date.now() / 1000) + 3600;
    const token = await signToken(key, { iss: issuer, aud: audience, sub, exp, ...claims });
    return bearer(this.none, token);
  }
}

export interface CertificateOptions {
  readonly by?: TestAuthority;
  readonly state?: "valid" | "expired";
  readonly lifetimeMs?: number;
  readonly roles?: readonly string[];
}

/** The same credential with a token. */
export function bearer({ tls }: Credential, token: string): Credential {
  return { tls, headers: { authorization: `Bearer ${token}` } };
}

export interface SecuredNode extends TestNode {
  readonly permissions: Permissions;
  readonly openCalls: OpenCalls;
}

/** Starts a node that trusts the `known` credentials. `clock` decides when they expire. */
export async function startSecuredNode(
  known: Credentials,
  policy: Policy,
  { clock = systemClock, ...options }: TestNodeOptions & { readonly clock?: Clock } = {},
): Promise<SecuredNode> {
  const { server, authority } = known;
  const permissions = new Permissions();
  permissions.use(policy);
  const openCalls = new OpenCalls(clock, permissions);
  const node = await startTestNode({
    tls: { ...server, ca: authority.ca },
    tokens: known.verifier(clock),
    permissions,
    openCalls,
    ...options,
  });
  return Object.assign(node, { permissions, openCalls });
}

/** Makes a data folder with streams and a policy, for a node that starts on it. Returns the node's id. */
export async function storePolicy(dataFolder: string, policy: Policy, names: readonly string[]): Promise<string> {
  const data = await openFolder(dataFolder);
  const streams = await streamsOf(data);
  for (const name of names) await streams.getForAppend(name);
  await streams.meta.append({ kind: "policySet", policy: { version: 1, text: formatPolicy(policy) } });
  streams.stop();
  await data.close();
  return data.nodeId;
}

export const rpcProtocols = ["gRPC", "gRPC-Web", "Connect", "Connect JSON"] as const;
export type RpcProtocol = (typeof rpcProtocols)[number];

/** Time limit of a call. It exceeds a node's waits for a leader and for a forwarded request. */
const callMaxMs = 45_000;

/** Calls any RPC in one protocol, with one credential, on one connection. */
export class RpcCaller {
  readonly #session: Http2Session;
  readonly #transport: Transport;
  readonly #headers: Credential["headers"];

  /** @param beside Another caller, whose connection is used. */
  constructor(baseUrl: string, protocol: RpcProtocol, { tls, headers }: Credential, beside?: RpcCaller) {
    this.#session = beside ? beside.#session : new Http2Session(baseUrl, undefined, tls);
    this.#headers = headers;
    const options = { baseUrl, httpVersion: "2" as const, sessionManager: this.#session, acceptCompression: [] };
    this.#transport = transportOf(protocol, options);
  }

  /** Sends one request. Returns the response, or the first of several. */
  async call(method: DescMethod, request: JsonObject): Promise<Outcome> {
    const answers: JsonObject[] = [];
    try {
      for await (const answer of this.answers(method, [request], callMaxMs)) {
        answers.push(answer);
        break;
      }
      return { answers };
    } catch (error) {
      return { answers, error: explain(error) };
    }
  }

  /** Yields all responses. @throws {ConnectError} Also for a part of an AppendMany or a KeepAliveMany. */
  async *answers(
    method: DescMethod,
    requests: Iterable<JsonObject> | AsyncIterable<JsonObject>,
    timeoutMs?: number,
  ): AsyncGenerator<JsonObject> {
    const { methodKind } = method;
    const abort = new AbortController();
    async function* messages() {
      for await (const request of requests) yield fromJson(method.input, request);
    }
    const headers = { ...this.#headers };
    try {
      if (methodKind === "unary") {
        const { value: input } = await messages().next();
        const common = [abort.signal, timeoutMs, headers] as const;
        const { message } = await this.#transport.unary({ ...method, methodKind }, ...common, input ?? {});
        yield asObject(toJson(method.output, message));
      } else {
        const common = [abort.signal, timeoutMs, headers] as const;
        const { message } = await this.#transport.stream({ ...method, methodKind }, ...common, messages());
        for await (const answer of message) {
          const hasParts =
            isMessage(answer, AppendManyResponseSchema) || isMessage(answer, KeepAliveManyResponseSchema);
          const failed = hasParts && answer.results.find(({ code }) => code !== 0);
          if (failed) throw errorOf(failed);
          yield asObject(toJson(method.output, answer));
        }
      }
    } finally {
      abort.abort();
    }
  }

  close(): void {
    this.#session.close();
  }
}

function transportOf(protocol: RpcProtocol, options: Parameters<typeof createGrpcTransport>[0] & { httpVersion: "2" }) {
  switch (protocol) {
    case "gRPC":
      return createGrpcTransport(options);
    case "gRPC-Web":
      return createGrpcWebTransport(options);
    case "Connect":
      return createConnectTransport({ ...options, useBinaryFormat: true });
    case "Connect JSON":
      return createConnectTransport({ ...options, useBinaryFormat: false });
  }
}

export function explain(cause: unknown): NonNullable<Outcome["error"]> {
  const error = ConnectError.from(cause);
  const [detail] = error.findDetails(ErrorDetailSchema);
  return { code: codeToString(error.code), message: error.rawMessage, detail };
}

export interface RestRequest {
  readonly method: string;
  readonly path: string;
  readonly body?: string;
  /** The content type of the body; `text/plain` by default. */
  readonly type?: string;
}

/** A request over HTTP/1.1, on a connection of its own. */
export function ask(
  baseUrl: string,
  { method, path: target, body, type = "text/plain" }: RestRequest,
  { tls, headers }: Credential,
): Promise<{ status: number; headers: Record<string, string | string[] | undefined>; body: string }> {
  return new Promise((resolve, reject) => {
    const contentType = method === "GET" ? {} : { "content-type": type };
    const options = { ...tls, method, headers: { ...headers, ...contentType }, agent: false as const };
    const request = https.request(`${baseUrl}${target}`, { timeout: callMaxMs, ...options }, (answer) => {
      const chunks: Buffer[] = [];
      answer.on("data", (chunk: Buffer) => chunks.push(chunk));
      answer.on("error", reject);
      answer.on("end", () => {
        const { statusCode: status = 0, headers: received } = answer;
        resolve({ status, headers: received, body: Buffer.concat(chunks).toString() });
      });
    });
    request.on("timeout", () => request.destroy(new Error(`${method} ${target} timed out`)));
    request.on("error", reject);
    request.end(body);
  });
}

/** Like `ask`, for an RPC with Connect and JSON. @param name `Service/Method` */
export function askRpc(baseUrl: string, name: string, message: object, credential: Credential): ReturnType<typeof ask> {
  const body = JSON.stringify(message);
  return ask(baseUrl, { method: "POST", path: `/tailrace.v1.${name}`, type: "application/json", body }, credential);
}
