/**
 * The two ways to write and read answers: Durable Streams on raw sockets, and the TypeScript client.
 * @module
 */
import * as path from "node:path";
import { present } from "../../src/base/assert.ts";
import { type connect, text } from "../../src/client/index.ts";
import { followEvents, RequestConnection, requestBytes, StatusError } from "../peers/http1-load.ts";
import { type Protocol, type Rejection, valueBytes, valueMark } from "./load.ts";

const redirectsMax = 5;

/**
 * Writers share a pool of connections, as in a backend. Each reader opens its own. Both take the nodes in turn, in all
 * combinations, and stay where a redirect sends them.
 */
export function byDurableStreams(bases: readonly string[]): Protocol {
  const pool = new ConnectionPool();
  return {
    answer(name, turn) {
      const writer = new Target(`${inTurn(bases, turn)}/${name}`);
      const reader = new Target(`${inTurn(bases, turn + Math.floor(turn / bases.length))}/${name}?offset=-1&live=sse`);
      const send = (method: "PUT" | "POST", body: string, headers?: string) =>
        writer.request((url) => pool.send(url, requestBytes(method, url, body, headers)));
      return {
        create: (value) => send("PUT", value).then(() => undefined, rejectionOf),
        follow: (onValue) => reader.request((url) => followUntilClosed(url, onValue)),
        append: (value) => send("POST", value),
        close: () => send("POST", "", "stream-closed: true\r\n"),
      };
    },
    close: () => void pool.close(),
  };
}

/** Each node has one client for writers and one for readers. They route and retry as they see fit. */
export function byClient(urls: readonly string[], connectTo: typeof connect): Protocol {
  const clients = () => urls.map((url) => connectTo(url));
  const [writers, readers] = [clients(), clients()];
  return {
    answer(name, turn) {
      const writer = inTurn(writers, turn).stream(name, { codec: text });
      const reader = inTurn(readers, turn + Math.floor(turn / urls.length)).stream(name, { codec: text });
      return {
        create: (value) => writer.append(value).then(() => undefined),
        async follow(onValue) {
          for await (const { value } of reader.read({ follow: true })) onValue(value);
        },
        append: (value) => writer.append(value),
        close: () => writer.close(),
      };
    },
    close: () => Promise.all([...writers, ...readers].map((client) => client.close())),
  };
}

/** The `connect` of a checkout's client, over HTTP/2. */
export async function clientIn(sources: string): Promise<typeof connect> {
  const client = await import(path.join(sources, "src/client/index.ts"));
  const { http2 } = await import(path.join(sources, "src/client/http2.ts"));
  return (url, options) => client.connect(url, { http: http2(), ...options });
}

function inTurn<T>(all: readonly T[], turn: number): T {
  return present(all[turn % all.length], "there is a node");
}

function rejectionOf(error: unknown): Rejection {
  if (!(error instanceof StatusError && error.isBusy)) throw error;
  if (error.message.includes("streams_max"))
    throw new Error("Cannot measure: the load has filled streams_max. Lower --rounds or --seconds", { cause: error });
  const seconds = error.header("retry-after");
  return { retryAfterMs: seconds === undefined ? undefined : 1_000 * Number(seconds) };
}

function followUntilClosed(url: URL, onValue: (value: string) => void): Promise<void> {
  return new Promise((resolve, reject) => {
    const onEvent = (event: string) => {
      // An event may hold several records.
      for (let at = event.indexOf(valueMark); at >= 0; at = event.indexOf(valueMark, at + valueBytes)) {
        onValue(event.slice(at, at + valueBytes));
      }
      if (!event.includes('"streamClosed":true')) return;
      resolve();
      socket.destroy();
    };
    const socket = followEvents(url, onEvent, (error) => {
      reject(error);
      socket.destroy();
    });
  });
}

/** A URL that redirects replace. */
class Target {
  #url: URL;

  constructor(url: string) {
    this.#url = new URL(url);
  }

  async request(send: (url: URL) => Promise<void>): Promise<void> {
    for (let redirects = 0; ; redirects++) {
      try {
        return await send(this.#url);
      } catch (error) {
        const location = error instanceof StatusError && error.status === 307 && error.header("location");
        if (!location || redirects === redirectsMax) throw error;
        this.#url = new URL(location, this.#url);
      }
    }
  }
}

class ConnectionPool {
  readonly #idle: Record<string, RequestConnection[]> = {};

  async send(url: URL, request: Buffer): Promise<void> {
    const { host } = url;
    this.#idle[host] ??= [];
    const idle = this.#idle[host];
    const reused = idle.pop();
    const connection = reused?.isOpen ? reused : new RequestConnection(url);
    try {
      await connection.send(request);
    } finally {
      idle.push(connection);
    }
  }

  close(): void {
    for (const connection of Object.values(this.#idle).flat()) connection.close();
  }
}
