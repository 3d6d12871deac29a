/**
 * An S3 server on loopback, whose requests a test can delay or answer itself. It has one bucket, and checks no
 * signature.
 * @module
 */
import * as http from "node:http";
import * as https from "node:https";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { cliCommand } from "./node-process.ts";

export interface BucketRequest {
  /** Such as `PUT backups/NAME.json`, or `LIST logs/`. */
  readonly line: string;
  readonly headers: http.IncomingHttpHeaders;
  readonly body: Buffer;
}

export class MemoryBucket {
  readonly place = "s3://bucket";
  readonly objects = new Map<string, { readonly bytes: Buffer; readonly time: Date; isCold?: boolean }>();
  readonly requests: BucketRequest[] = [];
  /** Runs before each request is served, and may answer it. */
  before: (request: BucketRequest, response: http.ServerResponse) => unknown = () => {};
  readonly #server: http.Server;

  private constructor(tls: https.ServerOptions | undefined) {
    this.#server = tls ? https.createServer(tls) : http.createServer();
    this.#server.on("request", (request, response) => this.#serve(request, response).catch(() => response.destroy()));
  }

  static async start(tls?: https.ServerOptions): Promise<MemoryBucket> {
    const bucket = new MemoryBucket(tls);
    await new Promise<void>((resolve) => bucket.#server.listen(0, "127.0.0.1", resolve).unref());
    return bucket;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  /** The command line, with the variables for this bucket. */
  program(variables: readonly string[] = [], command: readonly string[] = cliCommand): string[] {
    const endpoint = `AWS_ENDPOINT_URL=http://127.0.0.1:${this.port}`;
    return ["env", endpoint, "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret", ...variables, ...command];
  }

  /** Holds the next request that matches. Resolves when it has arrived, with a function that releases it. */
  hold(pattern: RegExp): Promise<() => void> {
    return new Promise((arrived) => {
      this.before = ({ line }) => {
        if (!pattern.test(line)) return undefined;
        this.before = () => {};
        return new Promise<void>(arrived);
      };
    });
  }

  async #serve(incoming: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
    const { pathname, searchParams } = new URL(incoming.url ?? "", "http://127.0.0.1");
    const prefix = searchParams.get("prefix");
    const key = prefix ?? decodeURIComponent(pathname.replace(/^\/(bucket\/)?/, ""));
    const verb = prefix === null ? incoming.method : "LIST";
    const request = { line: `${verb} ${key}`, headers: incoming.headers, body: await buffer(incoming) };
    this.requests.push(request);
    await this.before(request, response);
    if (response.writableEnded) return;
    if (verb === "PUT") this.objects.set(key, { bytes: request.body, time: new Date() });
    if (verb === "DELETE") this.objects.delete(key);
    if ((verb === "GET" || verb === "HEAD") && !this.objects.has(key)) return rejectWith(response, 404, "NoSuchKey");
    if (verb === "GET" && this.objects.get(key)?.isCold) return rejectWith(response, 403, "InvalidObjectState");
    if (verb === "HEAD") response.setHeader("content-length", this.objects.get(key)?.bytes.length ?? 0);
    response.end(verb === "LIST" ? this.#listing(key) : verb === "GET" ? this.objects.get(key)?.bytes : undefined);
  }

  #listing(prefix: string): string {
    const contents = [...this.objects]
      .filter(([key]) => key.startsWith(prefix))
      .map(([key, { bytes, time, isCold }]) => {
        const facts = `<Size>${bytes.length}</Size><LastModified>${time.toISOString()}</LastModified>`;
        return `<Contents><Key>${key}</Key>${facts}<StorageClass>${isCold ? "GLACIER" : "STANDARD"}</StorageClass></Contents>`;
      });
    return `<ListBucketResult><IsTruncated>false</IsTruncated>${contents.join("")}</ListBucketResult>`;
  }
}

export function rejectWith(response: http.ServerResponse, status: number, code: string): void {
  response.writeHead(status).end(`<Error><Code>${code}</Code></Error>`);
}
