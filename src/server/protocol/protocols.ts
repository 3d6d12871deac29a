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

/** @param query The part of the URL after the `?`. A Connect GET request states its encoding there. */
export function requestKind(method: string | undefined, type: string, query: string): RequestKind {
  if (method === "GET")
    return { protocol: "connect", isJson: !/(^|&)encoding=proto(&|$)/.test(query), isEnveloped: false };
  for (const [prefix, protocol] of enveloped) {
    if (type.startsWith(prefix)) return { protocol, isJson: type.includes("+json"), isEnveloped: true };
  }
  return { protocol: "connect", isJson: !type.startsWith("application/proto"), isEnveloped: false };
}
