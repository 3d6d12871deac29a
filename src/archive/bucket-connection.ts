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
import { borrowBytes } from "../base/buffer-pool.ts";
import { joinBytes } from "../base/bytes.ts";
import { barePem } from "../base/credential-text.ts";
import { decodeText } from "../base/text-file.ts";
import { systemClock } from "../host/clock.ts";
import { collectAfterBytes } from "../host/garbage.ts";
import { lookupToConnect } from "../host/name-lookup.ts";
import { codeOf } from "../host/system-errors.ts";
import { ArchiveError } from "./archive-error.ts";
import { variableIn } from "./bucket-address.ts";
import { awaitOwnIteration, sliceBytes } from "./pacing.ts";
import type { StoreLimits } from "./store-limits.ts";
import { tooLarge } from "./unreadable-error.ts";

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
/** Shorter than the 20 s after which S3 closes an idle connection. A NAT may forget one without telling either side. */
const idleMaxMs = 15_000;
const uploadChunkBytes = 256 << 10;

interface ConnectionOptions {
  readonly environment: NodeJS.ProcessEnv;
  readonly limits: StoreLimits;
  readonly notify: (message: string) => void;
}

/** Bun allocates a received chunk for the socket, for the parser, and for a paused response. */
const copiesPerChunk = 3;
const discarded = collectAfterBytes(64 << 20);

export class BucketConnection {
  readonly agents: { readonly httpAgent: http.Agent; readonly httpsAgent: https.Agent };
  readonly #limits: StoreLimits;
  readonly #notify: (message: string) => void;
  /** Fails each running request. */
  readonly #running = new Set<(error: Error) => void>();
  #noticedAtMs = Number.NEGATIVE_INFINITY;

  /** @param url The authorities of the environment are read only if it has TLS. */
  constructor(url: string, { environment, limits, notify }: ConnectionOptions) {
    this.#limits = limits;
    this.#notify = notify;
    // With `proxyEnv`, Bun, Deno and Node follow HTTPS_PROXY, HTTP_PROXY and NO_PROXY.
    const options = { keepAlive: true, timeout: idleMaxMs, lookup: lookupToConnect, proxyEnv: environment };
    const authorities = url.startsWith("https:") && authoritiesIn(environment);
    this.agents = { httpAgent: new http.Agent(options), httpsAgent: new https.Agent({ ...options, ...authorities }) };
  }

  /**
   * Sends a request once. Rejects if the connection fails, stalls or is too slow.
   * @throws {UnreadableError} if the response is too large.
   */
  async send(url: URL, { method, headers, body }: Request): Promise<BucketResponse> {
    const { silenceMaxMs, requestMaxMs, responseMaxBytes } = this.#limits;
    const stallMs = body === undefined ? silenceMaxMs : 2 * silenceMaxMs;
    const [client, agent] = url.protocol === "https:" ? [https, this.agents.httpsAgent] : [http, this.agents.httpAgent];
    const length = body && { "content-length": String(body.length) };
    const request = client.request(url, { method, headers: { ...headers, ...length }, agent });
    let fail: (error: Error) => void = () => {};
    const silenceTimers = [
      setTimeout(() => fail(new Error(`it has not answered for ${stallMs / 1000} s`)), stallMs),
      setTimeout(() => this.#noticeSilence(url.origin), silenceNoticeMs),
    ];
    const deadline = setTimeout(
      () => fail(new Error(`a request took more than ${requestMaxMs / 1000} s`)),
      requestMaxMs,
    );
    const progressed = () => {
      for (const timer of silenceTimers) timer.refresh();
    };
    try {
      const response = await new Promise<BucketResponse>((resolve, reject) => {
        fail = reject;
        this.#running.add(fail);
        request.on("error", reject).on("response", (incoming) => {
          const { statusCode: status = 0, headers } = incoming;
          incoming.on("error", reject).on("data", progressed);
          bodyOf(incoming, { isHead: method === "HEAD", maxBytes: responseMaxBytes }).then((body) => {
            if (body === undefined) reject(tooLarge(url.href, responseMaxBytes));
            else resolve({ status, headers, body });
          }, reject);
        });
        if (body === undefined) request.end();
        else Readable.from(chunksOf(body, progressed), { highWaterMark: 1 }).pipe(request);
      });
      // A server may reject an upload without reading it.
      if (!request.writableEnded) request.destroy();
      return response;
    } catch (error) {
      request.destroy();
      throw error;
    } finally {
      this.#running.delete(fail);
      for (const timer of [deadline, ...silenceTimers.splice(0)]) clearTimeout(timer);
    }
  }

  close(): void {
    for (const fail of this.#running) fail(new Error("the store is closed"));
    for (const agent of Object.values(this.agents)) agent.destroy();
  }

  #noticeSilence(origin: string): void {
    // Concurrent requests stall together.
    if (performance.now() - this.#noticedAtMs < silenceNoticeMs) return;
    this.#noticedAtMs = performance.now();
    this.#notify(`${origin} has not answered for ${silenceNoticeMs / 1000} s. Still trying.`);
  }
}

/** Undefined if the body is too large. A body of known length is copied as it arrives, never in one long step. */
function bodyOf(
  response: http.IncomingMessage,
  { isHead, maxBytes }: { isHead: boolean; maxBytes: number },
): Promise<Uint8Array | undefined> {
  const declaredBytes = isHead ? 0 : Number(response.headers["content-length"] ?? Number.NaN);
  if (declaredBytes > maxBytes) return Promise.resolve(undefined);
  const whole = declaredBytes > 0 ? borrowBytes(declaredBytes) : undefined;
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  let pauseAtBytes = sliceBytes;
  return new Promise((resolve, reject) => {
    response.on("data", (chunk: Uint8Array) => {
      bytes += chunk.length;
      if (bytes > (whole?.length ?? maxBytes)) resolve(undefined);
      else if (whole) whole.set(chunk, bytes - chunk.length);
      else chunks.push(chunk);
      if (bytes < pauseAtBytes) return;
      // A runtime would read megabytes from each socket in one iteration.
      pauseAtBytes = bytes + sliceBytes;
      discarded(copiesPerChunk * sliceBytes);
      response.pause();
      void awaitOwnIteration(systemClock).then(() => response.resume());
    });
    response.on("end", () => {
      // The rest of `whole` may hold old data.
      if (whole && bytes < whole.length) reject(new Error("the response ended early"));
      else resolve(whole ?? joinBytes(chunks));
    });
  });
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
    const pem = barePem(decodeText(fs.readFileSync(file)));
    if (pem.includes("-----BEGIN CERTIFICATE-----")) return pem;
  } catch (error) {
    why = codeOf(error) ?? String(error);
  }
  const hint = "Set it to a PEM file with the certificate of the bucket's authority";
  throw new ArchiveError({ why: `Cannot use ${file} (${variable}): ${why}`, hint }, "configuration");
}

function* chunksOf(body: Uint8Array, onChunk: () => void): Generator<Uint8Array> {
  for (let at = 0; at < body.length; at += uploadChunkBytes) {
    onChunk();
    yield body.subarray(at, at + uploadChunkBytes);
  }
}
