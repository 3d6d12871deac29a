/**
 * The clients of the node's public API, over gRPC-Web. The browser adds the session cookie or the client certificate.
 * @module
 */
import { Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { createGrpcWebTransport } from "@connectrpc/connect-web";
import { AccessService } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { ClusterService } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { ConsumerService } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { DebugService } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import { LogService } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { PushService } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { Store } from "./store.ts";

/** The node's address as the browser sees it, with the path prefix of a proxy or a host app. No slash at its end. */
export const nodeUrl: string = new URL("..", location.href).href.replace(/\/$/, "");

/** Set only if the browser has rejected the session cookie. Then the token lasts as long as the page. */
export const bearerToken = new Store<string | undefined>(undefined);

const sendToken: Interceptor = (next) => (request) => {
  const token = request.header.has("authorization") ? undefined : bearerToken.value;
  if (token !== undefined) request.header.set("authorization", `Bearer ${token}`);
  return next(request);
};

/** Connect gives status 413 an unknown code, which would count as a lost response and be retried. */
async function fetchChecked(...request: Parameters<typeof fetch>): Promise<Response> {
  const response = await fetch(...request);
  if (response.status !== 413) return response;
  const message =
    "A proxy has rejected the request as too large. Raise its limit, such as client_max_body_size of nginx.";
  throw new ConnectError(message, Code.ResourceExhausted);
}

const transport = createGrpcWebTransport({
  baseUrl: nodeUrl,
  interceptors: [sendToken],
  fetch: fetchChecked,
});

export const api = {
  log: createClient(LogService, transport),
  streams: createClient(StreamService, transport),
  consumers: createClient(ConsumerService, transport),
  push: createClient(PushService, transport),
  cluster: createClient(ClusterService, transport),
  debug: createClient(DebugService, transport),
  access: createClient(AccessService, transport),
};
