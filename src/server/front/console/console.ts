/**
 * Serves the console: one HTML document, which `npm run build:console` bundles from src/console. It holds no data, so
 * it needs no permission. Redirects are relative, because a proxy may have removed a prefix from the path.
 * @module
 */

import { gunzipSync } from "node:zlib";
import { Code } from "@connectrpc/connect";
import { withDetail } from "../../../protocol/errors.ts";
import { matchesTag, noCache, noStore } from "../caching.ts";
import { acceptsGzip } from "../gzip.ts";
import type { Page } from "../pages/pages.ts";
import { acceptedIn, type WebRequest } from "../web-request.ts";

interface ConsoleDocument {
  readonly plain: Uint8Array<ArrayBuffer>;
  readonly gzipped: Uint8Array<ArrayBuffer>;
  readonly headers: { readonly etag: string } & Readonly<Record<string, string>>;
}

export const consolePaths = ["/console", "/console/"] as const;

/** Serves `consolePaths`, and `/` if a browser opens it. */
export const consolePage: Page = {
  name: "/console/",
  needs: { of: "nothing" },
  isQuiet: true,
  // The path decides, not the route: a host server may route `/console/` as `/console`.
  run: (_, web) => (web.path === "/console/" ? documentResponse(web) : redirect(web)),
};

export function acceptsHtml(web: Pick<WebRequest, "header">): boolean {
  return acceptedIn(web.header("accept")).includes("text/html");
}

function redirect(web: WebRequest): Response {
  // A browser replaces the last segment of its URL. In a mounted app, that may be the end of the prefix: `/log`.
  const lastSegment = web.location.slice(web.location.lastIndexOf("/") + 1);
  const folder = web.path === "/" && lastSegment !== "" ? `./${lastSegment}/` : "./";
  const headers = { location: `${folder}console/`, "cache-control": noStore, vary: "Accept" };
  return new Response(null, { status: 302, headers });
}

let loaded: Promise<ConsoleDocument> | undefined;

async function documentResponse(web: WebRequest): Promise<Response> {
  loaded ??= loadDocument();
  const { plain, gzipped, headers } = await loaded;
  if (matchesTag(web.header("if-none-match"), headers.etag)) return new Response(null, { status: 304, headers });
  if (!acceptsGzip(web.header("accept-encoding"))) return new Response(plain, { headers });
  return new Response(gzipped, { headers: { ...headers, "content-encoding": "gzip" } });
}

async function loadDocument(): Promise<ConsoleDocument> {
  const { gzippedBase64, entityTag, scriptHash, styleHash } = await import("./document.gen.ts").catch(() => {
    throw withDetail(Code.Unimplemented, "Cannot serve the console: it has not been built in this checkout", {
      todo: "Run `npm run build:console`, then restart the node",
    });
  });
  const policy = [
    "default-src 'none'",
    // Never 'self': streams serve their writers' content from this origin.
    `script-src '${scriptHash}'`,
    `style-src '${styleHash}'`,
    "img-src data:",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
  ];
  const gzipped = Buffer.from(gzippedBase64, "base64");
  const headers = {
    "content-type": "text/html; charset=utf-8",
    "cache-control": noCache,
    etag: entityTag,
    vary: "Accept-Encoding",
    "content-security-policy": policy.join("; "),
    "x-frame-options": "DENY",
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
  };
  return { plain: gunzipSync(gzipped), gzipped, headers };
}
