/**
 * A reverse proxy that forwards requests to a node, and truncates or replaces the responses.
 * @module
 */
import * as http from "node:http";
import * as http2 from "node:http2";
import type { AddressInfo } from "node:net";

/** A response, without hop-by-hop headers. */
export interface Answer {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
  readonly trailers: Readonly<Record<string, string>>;
}

export interface ChangingProxy {
  /** Speaks HTTP/1.1. */
  readonly http1Url: string;
  /** Speaks HTTP/2 without TLS. */
  readonly http2Url: string;
  /**
   * Changes only the next response of `LogService`: a client's discovery and probes run beside its calls. `change` may
   * call this again for the one after it.
   */
  changeNext(change: (answer: Answer) => Answer): void;
  close(): Promise<void>;
}

export async function startChangingProxy(upstreamUrl: string): Promise<ChangingProxy> {
  const upstream = http2.connect(upstreamUrl);
  let change: ((answer: Answer) => Answer) | undefined;
  const answerTo = async (method: string, path: string, headers: Headers, body: Uint8Array) => {
    const answer = await forward(upstream, { ...headers, ":method": method, ":path": path }, body);
    if (!path.includes(".LogService/")) return answer;
    const changeThis = change;
    change = undefined;
    return changeThis?.(answer) ?? answer;
  };
  const plain = http.createServer(async (request, response) => {
    const body = await bytesOf(request);
    const answer = await answerTo(request.method ?? "", request.url ?? "", requestHeaders(request.headers), body);
    response.writeHead(answer.status, answer.headers).end(answer.body);
  });
  const modern = http2.createServer();
  modern.on("stream", async (stream: http2.ServerHttp2Stream, headers) => {
    const body = await bytesOf(stream);
    const answer = await answerTo(`${headers[":method"]}`, `${headers[":path"]}`, requestHeaders(headers), body);
    stream.respond({ ...answer.headers, ":status": answer.status }, { waitForTrailers: true });
    stream.on("wantTrailers", () => stream.sendTrailers(answer.trailers));
    stream.end(answer.body);
  });
  const [http1Url, http2Url] = await Promise.all([listen(plain), listen(modern)]);
  return {
    ...{ http1Url, http2Url },
    changeNext: (next) => {
      change = next;
    },
    async close() {
      upstream.close();
      plain.closeAllConnections();
      await Promise.all([plain, modern].map((server) => new Promise((resolve) => server.close(resolve))));
    },
  };
}

type Headers = Record<string, string>;

/** Headers that belong to one connection, or state a length that may change. */
const hopHeaders = ["connection", "keep-alive", "transfer-encoding", "host", "content-length", "date"];

function requestHeaders(headers: http.IncomingHttpHeaders | http2.IncomingHttpHeaders): Headers {
  const kept = Object.entries(headers).filter(([name]) => !name.startsWith(":") && !hopHeaders.includes(name));
  return Object.fromEntries(kept.map(([name, value]) => [name, String(value)]));
}

function forward(upstream: http2.ClientHttp2Session, headers: Headers, body: Uint8Array): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const stream = upstream.request(headers);
    let [status, answerHeaders, trailers]: [number, Headers, Headers] = [0, {}, {}];
    stream.on("response", (response) => {
      status = Number(response[":status"]);
      answerHeaders = requestHeaders(response);
    });
    stream.on("trailers", (given) => {
      trailers = requestHeaders(given);
    });
    bytesOf(stream).then((bytes) => resolve({ status, headers: answerHeaders, body: bytes, trailers }), reject);
    stream.end(body);
  });
}

async function bytesOf(source: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of source) chunks.push(chunk);
  return new Uint8Array(Buffer.concat(chunks));
}

async function listen(server: http.Server | http2.Http2Server): Promise<string> {
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}
