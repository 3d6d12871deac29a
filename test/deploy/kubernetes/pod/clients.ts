/**
 * HTTP clients that never repeat a request. A retry would hide the failures of a rollout.
 * @module
 */
import { once } from "node:events";
import * as fs from "node:fs";
import * as http2 from "node:http2";
import * as https from "node:https";
import { text } from "node:stream/consumers";

/** Sends a POST if there is a body, or else a GET. Returns the body of a successful response. */
export type Client = (path: string, body?: string) => Promise<string>;

const requestMaxMs = 30_000;
const headers = { "content-type": "text/plain" };

export function http1Client(origin: string, options: { keepAlive: boolean }): Client {
  const agent = new https.Agent(options);
  return async (path, body) => {
    const signal = AbortSignal.timeout(requestMaxMs);
    const request = https.request(origin + path, { ...credentials(), method: methodOf(body), headers, agent, signal });
    request.on("error", () => {});
    const [response] = await once(request.end(body), "response");
    return checked(response.statusCode, await text(response));
  };
}

/** Keeps its connection until the server sends GOAWAY or closes it. */
export function http2Client(origin: string): Client {
  let session: http2.ClientHttp2Session | undefined;
  return async (path, body) => {
    if (session === undefined || session.closed || session.destroyed) {
      const opened = http2.connect(origin, credentials());
      session = opened.on("goaway", () => opened.close()).on("error", () => {});
    }
    const signal = AbortSignal.timeout(requestMaxMs);
    const stream = session.request({ ...headers, ":method": methodOf(body), ":path": path }, { signal });
    stream.on("error", () => {}).end(body);
    const [response] = await once(stream, "response", { signal });
    return checked(response[":status"], await text(stream));
  };
}

function credentials(): { ca: string; cert: string; key: string } {
  const read = (name: string) => fs.readFileSync(`/certs/${name}`, "utf8");
  return { ca: read("ca.crt"), cert: read("tls.crt"), key: read("tls.key") };
}

function methodOf(body: string | undefined): string {
  return body === undefined ? "GET" : "POST";
}

function checked(status: number, body: string): string {
  if (status >= 300) throw new Error(`status ${status}: ${JSON.parse(body).message}`);
  return body;
}
