import type { Exchange } from "../http/exchange.ts";

export type RpcProtocol = "grpc" | "grpc-web" | "connect";

/** The protocol and encoding of a request, from its method and content type. */
export interface RequestKind {
  readonly protocol: RpcProtocol;
  readonly isJson: boolean;
  /** Whether each message has a length prefix. True except for Connect's unary calls. */
  readonly isEnveloped: boolean;
}

const enveloped: [prefix: string, protocol: RpcProtocol][] = [
  ["application/grpc-web", "grpc-web"],
  ["application/grpc", "grpc"],
  ["application/connect", "connect"],
];

export function requestKindOf({
  method,
  contentType: type,
  url,
}: Pick<Exchange, "method" | "contentType" | "url">): RequestKind {
  // A Connect GET request states its encoding in the query.
  if (method === "GET")
    return { protocol: "connect", isJson: queryIn(url).get("encoding") !== "proto", isEnveloped: false };
  for (const [prefix, protocol] of enveloped) {
    if (type.startsWith(prefix)) return { protocol, isJson: type.includes("+json"), isEnveloped: true };
  }
  return { protocol: "connect", isJson: !type.startsWith("application/proto"), isEnveloped: false };
}

/** The query of a Connect GET request, as the connect-es handlers read it. */
export function queryIn(url: string): URLSearchParams {
  return new URLSearchParams(
    /\?[^#]*/
      .exec(url)?.[0]
      .replace(/[\t\r\n]/g, "")
      .trimEnd(),
  );
}
