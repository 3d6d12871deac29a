/**
 * Pages for operators, load balancers and Prometheus: liveness, readiness, version and metrics.
 * @module
 */
import type { Registry } from "prom-client";
import type { ApiApp } from "../../api/app.ts";
import { noStore } from "../caching.ts";
import type { ApiContext } from "../../service/context.ts";
import { readinessOf } from "../../service/readiness.ts";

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

/** The paths of all pages. */
export const pagePaths = ["/", "/healthz", "/readyz", "/version", "/metrics", "/openapi.json"];

export function addPages(app: ApiApp, api: ApiContext, registry: Registry, version: string): void {
  app.get("/", (c) => c.text(hello.replaceAll("HOST", new URL(c.req.url).host), 200, headers));
  app.get("/healthz", (c) => c.text("ok\n", 200, headers));
  app.get("/readyz", (c) => {
    const readiness = readinessOf(api, { excludesStopping: c.req.query("exclude") === "stopping" });
    const credentials = c.env.exchange;
    // Only authorized callers see the reason, because it may name streams.
    const seesReason =
      !api.callers.isUnadmitted(credentials) &&
      api.permissions.allows({ caller: api.callers.of(credentials) }, "observe");
    return c.json(seesReason ? readiness : { ready: readiness.ready }, readiness.ready ? 200 : 503, headers);
  });
  app.get("/version", (c) => c.json({ name: "tailrace", version }, 200, headers));
  app.get("/openapi.json", async (c) => c.json((await import("../rest/openapi.ts")).openApiDocument, 200, headers));
  app.get("/metrics", async (c) => {
    const text = await registry.metrics();
    return c.body(text, 200, { ...headers, "content-type": registry.contentType });
  });
}
