/**
 * Routes are in the fragment of the URL: `#/VIEW/NAME?PARAMS`. So they work below any path prefix, and the names of
 * streams stay out of the logs of proxies.
 * @module
 */
import { Store } from "./store.ts";

export interface Route {
  /** The first segment, such as `streams`. */
  readonly view: string;
  /** The rest of the path, such as the name of a stream. May be empty. */
  readonly name: string;
  readonly params: URLSearchParams;
}

/** Parameters that are undefined or empty are left out of the URL. */
export type Params = Readonly<Record<string, string | number | bigint | undefined>>;

export const route = new Store<Route>(parse(location.hash));
addEventListener("hashchange", () => route.set(parse(location.hash)));

export function href(view: string, name = "", params: Params = {}): string {
  const given = Object.entries(params).filter(([, value]) => value !== undefined && value !== "");
  const query = given.map(([key, value]) => `${encode(key)}=${encode(String(value))}`).join("&");
  return `#/${view}${name && `/${encode(name)}`}${query && `?${query}`}`;
}

/** The current URL with some parameters changed. */
export function hrefWith(changes: Params): string {
  // `route` is behind until "hashchange", and browsers may deliver input first.
  const { view, name, params } = parse(location.hash);
  return href(view, name, { ...Object.fromEntries(params), ...changes });
}

/** @param options.replace Adds no entry to the browser's history, for example while the user types. */
export function navigate(to: string, options: { readonly replace?: boolean } = {}): void {
  if (options.replace) history.replaceState(null, "", to);
  else if (to !== location.hash) history.pushState(null, "", to);
  route.set(parse(to));
}

function parse(hash: string): Route {
  const [, view = "", name = "", query = ""] = /^#?\/?([^/?]*)\/?([^?]*)\??(.*)$/s.exec(hash) ?? [];
  return { view: view || "streams", name: decode(name), params: new URLSearchParams(query) };
}

/** Keeps slashes and colons, so that names and times stay readable. */
function encode(text: string): string {
  return new URLSearchParams({ "": text })
    .toString()
    .slice(1)
    .replace(/\+|%2F|%3A/g, (code) => readable[code] ?? code);
}

const readable: Readonly<Record<string, string>> = { "+": "%20", "%2F": "/", "%3A": ":" };

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
