/**
 * HTTP requests to a bucket's server. They don't use `fetch`, which can't tell a slow upload from a stalled one, and
 * has no portable way to trust a private authority.
 * @module
 */
import * as fs from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import { Readable } from "node:stream";
import { rootCertificates } from "node:tls";
import { joinBytes } from "../base/bytes.ts";
import { codeOf } from "../host/system-errors.ts";
import { ArchiveError } from "./archive-error.ts";
import { variableIn } from "./bucket-address.ts";

export interface BucketResponse {
  readonly status: number;
  readonly headers: http.IncomingHttpHeaders;
  readonly body: Uint8Array;
}

interface Request {
  readonly method: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array | undefined;
}

/** After this time without progress, the user is told. */
const silenceNoticeMs = 10_000;
/** After this time without progress, a request fails. An upload gets twice as long, since buffers hide its progress. */
const silenceMaxMs = 30_000;
const uploadChunkBytes = 64 << 10;

export class BucketConnection {
  readonly #origin: string;
  readonly #client: typeof http | typeof https;
  readonly #agent: http.Agent;
  readonly #notify: (message: string) => void;
  #noticedAtMs = Number.NEGATIVE_INFINITY;

  constructor(url: string, environment: NodeJS.ProcessEnv, notify: (message: string) => void) {
    this.#notify = notify;
    const { origin, protocol } = new URL(url);
    this.#origin = origin;
    this.#client = protocol === "https:" ? https : http;
    // With `proxyEnv`, Bun, Deno and Node 24 follow HTTPS_PROXY, HTTP_PROXY and NO_PROXY.
    const options = {
      keepAlive: true,
      proxyEnv: environment,
      ...(protocol === "https:" && authoritiesIn(environment)),
    };
    this.#agent = new this.#client.Agent(options);
  }

  /** Sends a request once. Rejects if the connection fails or stalls. */
  async send(url: URL, { method, headers, body }: Request): Promise<BucketResponse> {
    const maxMs = body === undefined ? silenceMaxMs : 2 * silenceMaxMs;
    const timers: ReturnType<typeof setTimeout>[] = [];
    try {
      return await new Promise<BucketResponse>((resolve, reject) => {
        const progressed = () => {
          for (const timer of timers) timer.refresh();
        };
        const length = body && { "content-length": String(body.length) };
        const request = this.#client.request(url, { method, headers: { ...headers, ...length }, agent: this.#agent });
        const stalled = () => {
          reject(new Error(`it has not answered for ${maxMs / 1000} s`));
          request.destroy();
        };
        timers.push(setTimeout(stalled, maxMs));
        timers.push(setTimeout(() => this.#noticeSilence(), silenceNoticeMs));
        request.on("error", reject).on("response", (response) => {
          const chunks: Uint8Array[] = [];
          response.on("error", reject).on("data", (chunk: Uint8Array) => {
            chunks.push(chunk);
            progressed();
          });
          response.on("end", () => {
            resolve({ status: response.statusCode ?? 0, headers: response.headers, body: joinBytes(chunks) });
            // A server may reject an upload without reading it.
            if (!request.writableEnded) request.destroy();
          });
        });
        if (body === undefined) request.end();
        else Readable.from(chunksOf(body, progressed), { highWaterMark: 1 }).pipe(request);
      });
    } finally {
      for (const timer of timers.splice(0)) clearTimeout(timer);
    }
  }

  #noticeSilence(): void {
    // Concurrent requests stall together.
    if (performance.now() - this.#noticedAtMs < silenceNoticeMs) return;
    this.#noticedAtMs = performance.now();
    this.#notify(`${this.#origin} has not answered for ${silenceNoticeMs / 1000} s. Still trying.`);
  }
}

/** AWS_CA_BUNDLE adds to the usual authorities, because it may be set for the sake of another program. */
function authoritiesIn(environment: NodeJS.ProcessEnv): { ca?: string[] } {
  if (variableIn(environment, "AWS_CA_BUNDLE") === undefined) return {};
  const added = ["AWS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"].flatMap((name) => certificatesIn(environment, name) ?? []);
  return { ca: [...rootCertificates, ...added] };
}

function certificatesIn(environment: NodeJS.ProcessEnv, variable: string): string | undefined {
  const file = variableIn(environment, variable);
  if (file === undefined) return undefined;
  let why = "it has no certificate";
  try {
    const pem = fs.readFileSync(file, "utf8");
    if (pem.includes("-----BEGIN CERTIFICATE-----")) return pem;
  } catch (error) {
    why = codeOf(error) ?? String(error);
  }
  const hint = "Set it to a PEM file with the certificate of the bucket's authority";
  throw new ArchiveError(`Cannot use ${file} (${variable}): ${why}. ${hint}.`, "configuration");
}

function* chunksOf(body: Uint8Array, onChunk: () => void): Generator<Uint8Array> {
  for (let at = 0; at < body.length; at += uploadChunkBytes) {
    onChunk();
    yield body.subarray(at, at + uploadChunkBytes);
  }
}
