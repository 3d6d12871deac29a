/**
 * Pages for operators, load balancers and Prometheus: liveness, readiness, version and metrics.
 * @module
 */

import { Code } from "@connectrpc/connect";
import type { Registry } from "prom-client";
import { withoutTokenSecrets } from "../../../model/token-secrets.ts";
import { withDetail } from "../../../protocol/errors.ts";
import type { Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import type { Operation } from "../../service/operation.ts";
import { readinessOf } from "../../service/readiness.ts";
import { noStore } from "../caching.ts";
import type { FrontContext } from "../context.ts";
import { restError, unsupportedMethod } from "../problems.ts";
import { serveUnknown, serveWeb } from "../web-call.ts";
import type { WebRequest } from "../web-request.ts";
import { json } from "../web-response.ts";

const headers = { "cache-control": noStore };

const hello = `tailrace: a durable log. Try:

  curl -X POST HOST/v1/streams/hello/records -H 'content-type: text/plain' --data-binary 'first record'
  curl HOST/v1/streams/hello/records -H 'accept: text/plain'
  curl HOST/v1/streams

If the node has TLS, use https://HOST and --cacert FILE. If it requires credentials, add --cert FILE --key FILE, or
-H 'authorization: Bearer TOKEN'.

gRPC, gRPC-Web and Connect serve tailrace.v1, with health checks and reflection:

  grpcurl -plaintext HOST list

Other pages: /v1/cluster /healthz /readyz /version /metrics /openapi.json
`;

export type Page = Operation<WebRequest, Response>;

/** The pages, by their paths. docs/reference/access.md lists their permissions. */
export function createPages(registry: Registry, version: string): ReadonlyMap<string, Page> {
  const observing = { of: "cluster", operation: "observe" } as const;
  const open = { of: "nothing" } as const;
  const pages: readonly Page[] = [
    { name: "/", needs: observing, run: helloPage },
    { name: "/healthz", needs: open, run: () => text("ok\n") },
    { name: "/readyz", needs: open, run: readinessPage },
    { name: "/version", needs: observing, run: () => json(JSON.stringify({ name: "tailrace", version }), headers) },
    { name: "/metrics", needs: observing, run: async () => text(await registry.metrics(), registry.contentType) },
    { name: "/openapi.json", needs: open, run: openApiPage },
  ];
  return new Map(pages.map((page) => [page.name, { ...page, isQuiet: true }]));
}

/** @param page Undefined if no route matched. */
export function servePage(api: FrontContext, web: WebRequest, page: Page | undefined): Promise<Response> | undefined {
  if (page === undefined) {
    const message = `There is no route for ${withoutTokenSecrets(web.path).slice(0, 200)}`;
    const todo = "See /openapi.json for all paths";
    return serveUnknown(api, web, "/*", (requestId) =>
      restError(withDetail(Code.NotFound, message, { requestId, todo })),
    );
  }
  if (web.method !== "GET") {
    return serveUnknown(api, web, page.name, (requestId) => unsupportedMethod(web, ["GET"], { requestId }));
  }
  return serveWeb(api, web, page, async (call) => await api.pipeline.run(page, web, call));
}

function helloPage(_: ApiContext, web: WebRequest): Response {
  const response = text(hello.replaceAll("HOST", new URL(web.url).host));
  // A browser is sent to the console instead.
  response.headers.set("vary", "Accept");
  return response;
}

function readinessPage(api: ApiContext, web: WebRequest, call: Call): Response {
  const readiness = readinessOf(api, { excludesStopping: web.query.get("exclude") === "stopping" });
  // Only authorized callers see the reason, because it may name streams.
  const seesReason = !api.callers.isUnadmitted(web.exchange) && api.permissions.allows(call, "observe");
  return json(
    JSON.stringify(seesReason ? readiness : { ready: readiness.ready }),
    headers,
    readiness.ready ? 200 : 503,
  );
}

async function openApiPage(): Promise<Response> {
  const { openApiDocument } = await import("../rest/openapi.ts");
  return json(JSON.stringify(openApiDocument), headers);
}

function text(body: string, type = "text/plain; charset=UTF-8"): Response {
  return new Response(body, { headers: { ...headers, "content-type": type } });
}
