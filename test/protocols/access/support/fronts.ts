/**
 * Sends an RPC's request through each front that serves the operation.
 * @module
 */
import { once } from "node:events";
import * as http2 from "node:http2";
import type { JsonObject } from "@bufbuild/protobuf";
import { present } from "../../../../src/base/assert.ts";
import type { RestRoute } from "../../../../src/server/service/operation.ts";
import { clientOperations } from "../../../../src/server/service/operations/all.ts";
import { waitMaxMs } from "../../../support/until.ts";
import { pageOperations } from "../../support/all-rpcs.ts";
import { type Credential, explain, RpcCaller, type RpcProtocol } from "../../support/secured-node.ts";

/** REST includes Server-Sent Events and the pages. */
export const fronts = ["gRPC", "gRPC-Web", "Connect JSON", "REST", "Durable Streams"] as const;
export type Front = (typeof fronts)[number];

/** Occurs in the owner's records, settings and names, but in no request of the matrix. */
export const mark = "walnut";

export interface Answer {
  /** `ok`, or the code of the error. */
  readonly code: string;
  /** Everything that the caller received. */
  readonly text: string;
}

export interface Route {
  readonly name: string;
  send(connection: Connection, credential: Credential): Promise<Answer>;
}

type HttpRequest = readonly [method: string, path: string, body?: string | undefined, headers?: Record<string, string>];

const codes: Record<number, string> = { 401: "unauthenticated", 403: "permission_denied", 503: "unavailable" };

/** All ways to send the request through this front. */
export function routesOf(front: Front, rpc: string, request: JsonObject): Route[] {
  if (front !== "REST" && front !== "Durable Streams") {
    const name = `${front} ${rpc} ${JSON.stringify(request).slice(0, 200)}`;
    return [{ name, send: (connection, credential) => connection.rpc(front, rpc, request, credential) }];
  }
  return (front === "REST" ? restRequests : durableRequests)(rpc, request).map((each) => ({
    name: `${each[0]} ${each[1]}`,
    send: (connection, credential) =>
      each[1].startsWith("/v1/events") ? connection.inSession(each, credential) : connection.http(each, credential),
  }));
}

function restRequests(rpc: string, request: JsonObject): HttpRequest[] {
  const records = (stream = request["stream"]) => `/v1/streams/${stream ?? request["name"]}/records`;
  switch (rpc) {
    case "Append":
      return ["POST", "PUT"].map((method) => [method, records(), "hello"]);
    case "CloseStream":
      return [["POST", `${records()}?close=true`, ""]];
    case "SetSnapshot":
      return [["PUT", `/v1/snapshots/${request["name"]}?offset=${request["offset"]}`, atob(`${request["value"]}`)]];
    case "GetSnapshot":
      return [["GET", `/v1/snapshots/${request["name"]}`]];
    case "Read":
      return [["GET", records()]];
    case "Tail":
      return [
        ["GET", `${records(tailed(request).at(-1))}?follow=true`],
        ["GET", `/v1/events?stream=${tailed(request).join("&stream=")}`],
      ];
    case "GetDiagnostics":
      return [...pageOperations].flatMap(([page, needs]) => (needs === "everybody" ? [] : [["GET", page]]));
    default:
      return [rowOf(rpc).rest ?? []].flat().map((route) => declaredRequest(route, request));
  }
}

function declaredRequest({ method, path, query, body }: RestRoute<never>, request: JsonObject): HttpRequest {
  const parameters = new URLSearchParams();
  for (const [name, { field }] of Object.entries(query))
    if (field in request) parameters.set(name, `${request[field]}`.replace("STREAM_ORDER_NEWEST", "newest"));
  const sent = body && JSON.stringify(body === "request" ? request : request["settings"]);
  return [method, `${path.replace("{name}", `${request["name"]}`)}?${parameters}`, sent];
}

function durableRequests(rpc: string, request: JsonObject): HttpRequest[] {
  const path = `/v1/stream/${request["stream"] ?? request["name"] ?? tailed(request).at(-1)}`;
  const requests: Record<string, HttpRequest[]> = {
    Read: ["", "&live=long-poll"].map((live) => ["GET", `${path}?offset=-1${live}`]),
    Tail: [["GET", `${path}?offset=-1&live=sse`]],
    GetStream: [["HEAD", path]],
    // Only a PUT can create the stream.
    Append: [[path.endsWith("/first") ? "PUT" : "POST", path, "hello"]],
    CreateStream: [["PUT", path]],
    ForkStream: [["PUT", path, undefined, { "stream-forked-from": `/v1/stream/${request["source"]}` }]],
    CloseStream: [["POST", path, "", { "stream-closed": "true" }]],
    DeleteStream: [["DELETE", path]],
  };
  return requests[rpc] ?? [];
}

function tailed({ streams }: JsonObject): string[] {
  return Array.isArray(streams) ? streams.map((each) => `${(each as JsonObject)["stream"]}`) : [];
}

function rowOf(rpc: string) {
  const row = clientOperations.find(({ method }) => method.name === rpc);
  return present(row, `${rpc} is an operation`);
}

/** All callers share it, as behind a proxy. So a node that remembered rights by connection would mix them up. */
export class Connection {
  readonly #url: string;
  readonly #rpcs: RpcCaller;
  readonly #session: http2.ClientHttp2Session;

  constructor(url: string, trust: Credential) {
    this.#url = url;
    this.#rpcs = new RpcCaller(url, "gRPC", trust);
    // Its requests report the errors.
    this.#session = http2.connect(url, trust.tls).on("error", () => {});
  }

  async rpc(protocol: RpcProtocol, rpc: string, request: JsonObject, credential: Credential): Promise<Answer> {
    const caller = new RpcCaller(this.#url, protocol, credential, this.#rpcs);
    let text = "";
    try {
      for await (const answer of caller.answers(rowOf(rpc).method, [request], waitMaxMs)) {
        text += JSON.stringify(answer);
        if (answer["caughtUp"] || rpc === "WatchServers") break;
      }
      return { code: "ok", text };
    } catch (cause) {
      const error = explain(cause);
      text += JSON.stringify(error, (_, value) => (typeof value === "bigint" ? `${value}` : value));
      return { code: error.code, text };
    }
  }

  async http([method, path, body, more]: HttpRequest, { headers }: Pick<Credential, "headers">): Promise<Answer> {
    const type = body === undefined ? {} : { "content-type": "text/plain" };
    const all = { ":method": method, ":path": path, ...type, ...more, ...headers };
    const stream = this.#session.request(all, { endStream: !body });
    if (body) stream.end(body);
    const [received] = await once(stream, "response");
    let text = "";
    for await (const chunk of stream) {
      text += chunk;
      // Events have no end of their own.
      if (received["content-type"]?.startsWith("text/event-stream") && text.includes(mark)) break;
    }
    const status = Number(received[":status"]);
    return {
      code: status < 300 ? "ok" : (codes[status] ?? /"code":"(\w+)"/.exec(text)?.[1] ?? `${status}`),
      text: text + JSON.stringify(received),
    };
  }

  /** Sends the request as an EventSource does: with the cookie of a session. */
  async inSession(request: HttpRequest, credential: Credential): Promise<Answer> {
    const begun = await this.http(["POST", "/v1/session"], credential);
    const cookie = /"set-cookie":\["([^;]+)/.exec(begun.text)?.[1];
    return cookie ? await this.http(request, { headers: { cookie, "sec-fetch-site": "same-origin" } }) : begun;
  }

  close(): void {
    this.#rpcs.close();
    this.#session.destroy();
  }
}
