import { type Context, Hono, type Next } from "hono";
import type { Result, Router } from "hono/router";
import { RegExpRouter } from "hono/router/reg-exp-router";
import { SmartRouter } from "hono/router/smart-router";
import { TrieRouter } from "hono/router/trie-router";
import type { H, RouterRoute } from "hono/types";
import { getPath } from "hono/utils/url";
import { WebRequest } from "../front/web-request.ts";

type Entry = [H, RouterRoute];

/**
 * Hono runs handlers in the order in which they were added, and a program gets the app when it already has its routes.
 * This app runs the middleware that a program adds before those routes, and accepts it after the first request, too.
 */
export function createHono(): Hono {
  const router = new MiddlewareFirstRouter();
  const hono = new Hono({
    router,
    getPath: (request) => (request instanceof WebRequest && request.plainPath) || getPath(request),
  });
  const { use } = hono;
  hono.use = ((...args: Parameters<typeof use>) => router.asMiddleware(() => use(...args))) as typeof use;
  return hono;
}

class MiddlewareFirstRouter implements Router<Entry> {
  readonly name = "MiddlewareFirstRouter";
  readonly #middleware: Parameters<Router<Entry>["add"]>[] = [];
  readonly #routes: Parameters<Router<Entry>["add"]>[] = [];
  #built: Router<Entry> | undefined;
  #isAddingMiddleware = false;

  /** Treats all handlers that `add` adds as middleware, whatever their parameters. */
  asMiddleware<T>(add: () => T): T {
    this.#isAddingMiddleware = true;
    try {
      return add();
    } finally {
      this.#isAddingMiddleware = false;
    }
  }

  add(method: string, path: string, [handler, route]: Entry): void {
    // As in Hono's own helpers, a route's handler that takes `next` counts as middleware, too.
    const isMiddleware = this.#isAddingMiddleware || handler.length > 1;
    if (isMiddleware) this.#middleware.push([method, path, [onOwnPort(handler), route]]);
    else this.#routes.push([method, path, [handler, route]]);
    this.#built = undefined;
  }

  match(method: string, path: string): Result<Entry> {
    if (this.#built === undefined) {
      this.#built = new SmartRouter<Entry>({ routers: [new RegExpRouter(), new TrieRouter()] });
      for (const added of [...this.#middleware, ...this.#routes]) this.#built.add(...added);
    }
    return this.#built.match(method, path);
  }
}

/** Adapts middleware to the requests of the node's own port. */
function onOwnPort(middleware: H): H {
  return (c: Context, next: Next) => {
    if (!(c.env instanceof WebRequest)) return middleware(c, next);
    // A call that another node forwards has passed the middleware of that node, and no longer has the client's headers.
    if (c.env.exchange.isForwarded) return next();
    c.env.hasMiddleware = true;
    return middleware(c, next);
  };
}
