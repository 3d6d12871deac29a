/**
 * A bucket in S3 or on an S3-compatible server. The endpoint and credentials come from the environment variables that
 * AWS's tools use.
 * @module
 */
import { createHash } from "node:crypto";
import { AwsV4Signer } from "aws4fetch";
import { errorMessageOf } from "../base/thrown.ts";
import { backoffMs, defaultTriesMax, pause } from "../client/retry.ts";
import { codeOf } from "../host/system-errors.ts";
import { ArchiveError } from "./archive-error.ts";
import { bucketAddress, escaped, variableIn } from "./bucket-address.ts";
import { BucketConnection, type BucketResponse } from "./bucket-connection.ts";
import { joinPages, type Listed, type OpenStore, type StoreOptions } from "./store.ts";
import { UnreadableError } from "./unreadable-error.ts";

/** Retrying stops once this much time has passed since a request's first failure. */
const retryingMaxMs = 30_000;
/** Statuses after which a retry may succeed. */
const retryableStatuses = [408, 429, 500, 502, 503, 504];
/** S3 reports these transient failures with status 400 or 409. */
const retryableCodes = ["RequestTimeout", "IncompleteBody", "BadDigest", "OperationAborted"];
/** An object can have its own permissions or encryption key, or be archived. */
const singleObjectCodes = ["AccessDenied", "InvalidObjectState"];

export class Bucket implements OpenStore {
  readonly name: string;
  /** Ends with a slash. */
  readonly #url: string;
  /** Empty, or ends with a slash. */
  readonly #prefix: string;
  readonly #credentials: { accessKeyId: string; secretAccessKey: string; region: string; sessionToken?: string };
  readonly #connection: BucketConnection;

  /** @param place `s3://BUCKET/PREFIX`. */
  constructor(place: string, { environment = process.env, notify = () => {} }: StoreOptions) {
    this.name = place;
    const { url, prefix, region } = bucketAddress(place, environment);
    this.#url = url;
    this.#prefix = prefix;
    const accessKeyId = variableIn(environment, "AWS_ACCESS_KEY_ID");
    const secretAccessKey = variableIn(environment, "AWS_SECRET_ACCESS_KEY");
    if (accessKeyId === undefined || secretAccessKey === undefined) {
      const hint = "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
      throw new ArchiveError(`Cannot use ${place} without credentials. ${hint}.`, "configuration");
    }
    const sessionToken = variableIn(environment, "AWS_SESSION_TOKEN");
    this.#credentials = { accessKeyId, secretAccessKey, region, ...(sessionToken && { sessionToken }) };
    this.#connection = new BucketConnection(url, environment, notify);
  }

  list(folder: string): Promise<Listed[]> {
    return joinPages(this.scan(folder));
  }

  async *scan(folder: string): AsyncIterable<readonly Listed[]> {
    for (let from = ""; ; ) {
      const listed: Listed[] = [];
      const response = await this.#request("GET", `?${from}list-type=2&prefix=${escaped(this.#prefix + folder)}`);
      const page = new TextDecoder().decode(response.body);
      if (response.status !== 200 || !page.includes("</ListBucketResult>"))
        throw this.#rejected("list", folder, response);
      for (const object of page.split("<Contents>").slice(1)) {
        listed.push({
          key: (textOf(object, "Key") ?? "").slice(this.#prefix.length),
          bytes: Number(textOf(object, "Size")),
          modifiedMs: Date.parse(textOf(object, "LastModified") ?? ""),
        });
      }
      if (listed.length > 0) yield listed;
      const token = textOf(page, "NextContinuationToken");
      if (token === undefined || textOf(page, "IsTruncated") !== "true") return;
      from = `continuation-token=${escaped(token)}&`;
    }
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    const response = await this.#request("GET", this.#pathOf(key));
    if (response.status === 200) return response.body;
    if (codeIn(response) === "NoSuchKey") return undefined;
    const [error, code = ""] = [this.#rejected("read", key, response), codeIn(response)];
    throw singleObjectCodes.includes(code) ? new UnreadableError(error.message, code) : error;
  }

  async sizeOf(key: string): Promise<number | undefined> {
    const response = await this.#request("HEAD", this.#pathOf(key));
    if (response.status === 200) return Number(response.headers["content-length"]);
    if (response.status === 404) return undefined;
    throw this.#rejected("read", key, response);
  }

  async put(key: string, bytes: Uint8Array): Promise<void> {
    const response = await this.#request("PUT", this.#pathOf(key), bytes);
    if (response.status !== 200) throw this.#rejected("write", key, response);
  }

  async remove(key: string): Promise<void> {
    const response = await this.#request("DELETE", this.#pathOf(key));
    if (response.status >= 300 && response.status !== 404) throw this.#rejected("remove", key, response);
  }

  close(): void {}

  #pathOf(key: string): string {
    return (this.#prefix + key).split("/").map(escaped).join("/");
  }

  /** Retries while the connection fails or the server is busy. */
  async #request(method: string, path: string, body?: Uint8Array): Promise<BucketResponse> {
    const url = this.#url + path;
    const headers = {
      // Not every server accepts an unsigned body.
      "x-amz-content-sha256": createHash("sha256")
        .update(body ?? "")
        .digest("hex"),
      // Buckets with object lock require this header.
      ...(body && { "content-md5": createHash("md5").update(body).digest("base64") }),
      "user-agent": "tailrace",
    };
    let lastTryAtMs = Number.POSITIVE_INFINITY;
    for (let failedTries = 0; ; failedTries++) {
      const isLast = () => failedTries + 1 >= defaultTriesMax || performance.now() >= lastTryAtMs;
      const signed = await new AwsV4Signer({ ...this.#credentials, service: "s3", method, url, headers }).sign();
      try {
        const request = { method, headers: Object.fromEntries(signed.headers), body };
        const response = await this.#connection.send(signed.url, request);
        if (!isTransient(response) || isLast()) return response;
      } catch (error) {
        if (isUntrusted(error) || isLast()) throw this.#unreachable(error);
      }
      if (failedTries === 0) lastTryAtMs = performance.now() + retryingMaxMs;
      await pause(backoffMs(failedTries));
    }
  }

  #unreachable(error: unknown): ArchiveError {
    const hint = isUntrusted(error)
      ? "Check the server's certificate. If a private authority issued it, set AWS_CA_BUNDLE or NODE_EXTRA_CA_CERTS to that authority's certificate file"
      : "Check AWS_ENDPOINT_URL and the network, then run the command again";
    // The error of a host with several addresses has only a code.
    const why = errorMessageOf(error).replace(/[.?]$/, "") || codeOf(error);
    return new ArchiveError(`Cannot reach ${this.#url}: ${why}. ${hint}.`);
  }

  #rejected(verb: string, key: string, response: BucketResponse): ArchiveError {
    const code = codeIn(response);
    const why = `the server answered with status ${response.status}${code === undefined ? "" : `, ${code}`}`;
    return new ArchiveError(`Cannot ${verb} ${this.#url}${this.#prefix}${key}: ${why}. ${this.#hintFor(response)}.`);
  }

  #hintFor(response: BucketResponse): string {
    const code = codeIn(response);
    const region = response.headers["x-amz-bucket-region"] ?? textOf(new TextDecoder().decode(response.body), "Region");
    if (region && region !== this.#credentials.region) return `The bucket is in ${region}: set AWS_REGION to that`;
    if (code === "NoSuchBucket") return "Create the bucket, or correct its name";
    if (code === "RequestTimeTooSkewed") return "Correct the clock of this machine";
    if (isTransient(response)) return "The server or the network is overloaded: run the command again";
    return "Check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL, and the permissions of that key";
  }
}

function isTransient(response: BucketResponse): boolean {
  return retryableStatuses.includes(response.status) || retryableCodes.includes(codeIn(response) ?? "");
}

/** Whether the server's certificate failed verification. */
function isUntrusted(error: unknown): boolean {
  return /CERT|UNABLE_TO_VERIFY/.test(codeOf(error) ?? "");
}

/** The code of an error response. */
function codeIn({ status, body }: BucketResponse): string | undefined {
  return status < 300 ? undefined : /<Code>(\w+)<\/Code>/.exec(new TextDecoder().decode(body))?.[1];
}

const entities: Readonly<Record<string, string>> = { amp: "&", lt: "<", gt: ">", quot: '"', apos: "'" };

/** The text of the first element with this name. */
function textOf(xml: string, name: string): string | undefined {
  return new RegExp(`<${name}>([^<]*)</${name}>`)
    .exec(xml)?.[1]
    ?.replace(/&(?:(amp|lt|gt|quot|apos)|#(\d{1,6}|x[\da-fA-F]{1,5}));/g, (_, named: string, number: string) => {
      return entities[named] ?? String.fromCodePoint(Number(`0${number}`));
    });
}
