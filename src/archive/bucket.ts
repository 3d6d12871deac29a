/**
 * A bucket in S3 or on an S3-compatible server. The endpoint and credentials are those that AWS's tools would use.
 * @module
 */
import { createHash } from "node:crypto";
import { setMaxListeners } from "node:events";
import { AwsV4Signer } from "aws4fetch";
import { backoffMs, pause } from "../base/backoff.ts";
import { Semaphore } from "../base/semaphore.ts";
import { errorMessageOf } from "../base/thrown.ts";
import { systemClock } from "../host/clock.ts";
import { codeOf } from "../host/system-errors.ts";
import { ArchiveError } from "./archive-error.ts";
import { type BucketAddress, bucketAddress, escaped } from "./bucket-address.ts";
import { BucketConnection, type BucketResponse } from "./bucket-connection.ts";
import { CredentialCache, type Credentials, keyPairIn } from "./credentials.ts";
import { findSource } from "./credentials-source.ts";
import { awaitOwnIteration, sliceBytes } from "./pacing.ts";
import { joinPages, type Listed, type OpenStore, pageObjectsMax, type StoreOptions, thenRetry } from "./store.ts";
import { defaultLimits, type StoreLimits } from "./store-limits.ts";
import { coldCode, coldHint, UnreadableError } from "./unreadable-error.ts";

/** Each day and each secret has its own signing key. */
const signingKeysMax = 4;
const emptySha256 = createHash("sha256").digest("hex");
/** Statuses after which a retry may succeed. */
const retryableStatuses = [408, 429, 500, 502, 503, 504];
/** S3 reports these transient failures with status 400 or 409. */
const retryableCodes = ["RequestTimeout", "IncompleteBody", "BadDigest", "OperationAborted"];
/** An object can have its own permissions or encryption key, or be archived. */
const singleObjectCodes = ["AccessDenied", coldCode];
const coldClasses = ["GLACIER", "DEEP_ARCHIVE"];

export class Bucket implements OpenStore {
  readonly name: string;
  readonly #usedBy: StoreOptions["usedBy"];
  readonly #environment: NodeJS.ProcessEnv;
  readonly #notify: (message: string) => void;
  readonly #limits: StoreLimits;
  readonly #connection: BucketConnection;
  readonly #closing = new AbortController();
  /** One body is hashed at a time, so that its upload overlaps the hashing of the next. */
  readonly #hashing = new Semaphore(1);
  readonly #signingKeys = new Map<string, ArrayBuffer>();
  readonly #keyPair: Credentials | undefined;
  /** Without a key pair, the first request finds the source. Its profile may then change the URL and the region. */
  #source: { readonly name: string; readonly cache: CredentialCache } | undefined;
  #address: BucketAddress;

  /** @param place `s3://BUCKET/PREFIX`. */
  constructor(place: string, { usedBy, environment = process.env, notify = () => {}, limits }: StoreOptions) {
    this.name = place;
    this.#usedBy = usedBy;
    this.#environment = environment;
    this.#notify = notify;
    this.#limits = { ...defaultLimits[usedBy], ...limits };
    this.#address = bucketAddress(place, environment);
    this.#keyPair = keyPairIn(environment, place);
    this.#connection = new BucketConnection(this.#address.url, { environment, limits: this.#limits, notify });
    // Each request that waits for a retry listens.
    setMaxListeners(0, this.#closing.signal);
  }

  async *scan(folder: string): AsyncIterable<readonly Listed[]> {
    const { prefix } = this.#address;
    for (let token: string | undefined; ;) {
      const from = token === undefined ? "" : `continuation-token=${escaped(token)}&`;
      const response = await this.#request("GET", `?${from}list-type=2&prefix=${escaped(prefix + folder)}`);
      const page = new TextDecoder().decode(response.body);
      if (response.status !== 200 || !page.includes("</ListBucketResult>"))
        throw this.#rejected("list", folder, response);
      const listed = objectsIn(page, prefix);
      while (listed.length > 0) yield listed.splice(0, pageObjectsMax);
      if (textOf(page, "IsTruncated") !== "true") return;
      const next = textOf(page, "NextContinuationToken");
      // A listing that ended here would pass for a complete one.
      if (!next || next === token) {
        const why = "the server truncated the listing, and gave no new continuation token";
        throw new ArchiveError({
          why: `Cannot list ${this.#urlOf(folder)}: ${why}`,
          hint: "Use a server that supports ListObjectsV2",
        });
      }
      token = next;
    }
  }

  list(folder: string): Promise<Listed[]> {
    return joinPages(this.scan(folder));
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    const response = await this.#request("GET", this.#pathOf(key));
    if (response.status === 200) return response.body;
    if (codeIn(response) === "NoSuchKey") return undefined;
    const [error, code = ""] = [this.#rejected("read", key, response), codeIn(response)];
    throw singleObjectCodes.includes(code) ? new UnreadableError(error.words, code) : error;
  }

  async sizeOf(key: string): Promise<number | undefined> {
    const response = await this.#request("HEAD", this.#pathOf(key));
    const length = response.headers["content-length"];
    if (response.status === 200 && length !== undefined) return Number(length);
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

  close(): void {
    this.#closing.abort(new ArchiveError({ why: `Cannot use ${this.name}: the store is closed` }));
    this.#source?.cache.close();
    this.#connection.close();
  }

  #pathOf(key: string): string {
    return (this.#address.prefix + key).split("/").map(escaped).join("/");
  }

  #urlOf(key: string): string {
    return this.#address.url + this.#address.prefix + key;
  }

  /** Retries while the connection fails or the server is busy. */
  async #request(method: string, path: string, body?: Uint8Array): Promise<BucketResponse> {
    const { signal } = this.#closing;
    const digests = body === undefined ? { "x-amz-content-sha256": emptySha256 } : await this.#digestsOf(body);
    let lastTryAtMs = Number.POSITIVE_INFINITY;
    let hasReloaded = false;
    for (let failedTries = 0; ; failedTries++) {
      const isLast = () => failedTries + 1 >= this.#limits.triesMax || performance.now() >= lastTryAtMs;
      signal.throwIfAborted();
      const credentials = this.#keyPair ?? (await this.#loadCredentials());
      const { url, headers } = await this.#sign({ method, path, headers: digests }, credentials);
      signal.throwIfAborted();
      try {
        const response = await this.#connection.send(url, { method, headers: Object.fromEntries(headers), body });
        if (codeIn(response) === "ExpiredToken" && this.#source !== undefined) {
          this.#source.cache.forget(credentials);
          if (hasReloaded) return response;
          hasReloaded = true;
        } else if (!isTransient(response) || isLast()) return response;
      } catch (error) {
        signal.throwIfAborted();
        if (error instanceof ArchiveError) throw error;
        if (isUntrusted(error) || isLast()) throw this.#unreachable(error);
      }
      if (failedTries === 0) lastTryAtMs = performance.now() + this.#limits.retryingMaxMs;
      await pause(backoffMs(failedTries), signal);
    }
  }

  /** Not every server accepts an unsigned body, or verifies a signed one. Buckets with object lock require the MD5. */
  async #digestsOf(body: Uint8Array): Promise<Record<string, string>> {
    const [sha256, md5] = [createHash("sha256"), createHash("md5")];
    await this.#hashing.acquire();
    try {
      for (let at = 0; at < body.length; at += sliceBytes) {
        if (body.length > sliceBytes) await awaitOwnIteration(systemClock);
        this.#closing.signal.throwIfAborted();
        for (const hash of [sha256, md5]) hash.update(body.subarray(at, at + sliceBytes));
      }
    } finally {
      this.#hashing.release();
    }
    return { "x-amz-content-sha256": sha256.digest("hex"), "content-md5": md5.digest("base64") };
  }

  async #loadCredentials(): Promise<Credentials> {
    if (this.#source === undefined) {
      const retries = this.#usedBy === "node" ? 0 : 2;
      const { source, address } = await findSource({ place: this.name, agents: this.#connection.agents, retries });
      this.#closing.signal.throwIfAborted();
      this.#address = bucketAddress(this.name, this.#environment, address);
      // A concurrent request may have been faster.
      this.#source ??= { name: source.name, cache: new CredentialCache(source, this.#notify) };
    }
    return await this.#source.cache.get();
  }

  #sign(
    { method, path, headers }: { method: string; path: string; headers: Record<string, string> },
    { accessKeyId, secretAccessKey, sessionToken }: Credentials,
  ): Promise<{ url: URL; headers: Headers }> {
    if (this.#signingKeys.size > signingKeysMax) this.#signingKeys.clear();
    return new AwsV4Signer({
      method,
      url: this.#address.url + path,
      headers: { ...headers, "user-agent": "tailrace" },
      service: "s3",
      region: this.#address.region,
      accessKeyId,
      secretAccessKey,
      ...(sessionToken && { sessionToken }),
      cache: this.#signingKeys,
    }).sign();
  }

  #unreachable(error: unknown): ArchiveError {
    const hint = isUntrusted(error)
      ? "Check the server's certificate. If a private authority issued it, set AWS_CA_BUNDLE or NODE_EXTRA_CA_CERTS to that authority's certificate file"
      : `Check AWS_ENDPOINT_URL and the network${thenRetry(this.#usedBy)}`;
    // The error of a host with several addresses has only a code.
    const why = errorMessageOf(error).replace(/[.?]$/, "") || codeOf(error);
    return new ArchiveError({ why: `Cannot reach ${this.#address.url}: ${why}`, hint });
  }

  #rejected(verb: string, key: string, response: BucketResponse): ArchiveError {
    const code = codeIn(response);
    const why = `the server answered with status ${response.status}${code === undefined ? "" : `, ${code}`}`;
    const kind = response.status === 401 || response.status === 403 || code === "ExpiredToken" ? "denied" : "failure";
    return new ArchiveError(
      { why: `Cannot ${verb} ${this.#urlOf(key)}: ${why}`, hint: this.#hintFor(verb, response) },
      kind,
    );
  }

  #hintFor(verb: string, response: BucketResponse): string {
    const code = codeIn(response);
    const region = response.headers["x-amz-bucket-region"] ?? textOf(new TextDecoder().decode(response.body), "Region");
    if (region && region !== this.#address.region) return `The bucket is in ${region}: set AWS_REGION to that`;
    if (code === coldCode) return coldHint;
    if (code === "NoSuchBucket") return "Create the bucket, or correct its name";
    if (code === "RequestTimeTooSkewed") return "Correct the clock of this machine";
    if (isTransient(response)) {
      return `The server or the network is overloaded${this.#usedBy === "command" ? ": run the command again" : ""}`;
    }
    const identity = this.#source?.name ?? "AWS_ACCESS_KEY_ID";
    if (code === "ExpiredToken") return `Renew the credentials of ${identity}`;
    // The response to a HEAD has no code.
    if (verb === "read" && response.status === 403 && (code ?? "AccessDenied") === "AccessDenied") {
      return `Check that ${identity} is valid, and may use s3:GetObject and s3:ListBucket. Without s3:ListBucket, a missing object has this status too`;
    }
    return this.#source === undefined
      ? "Check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL, and the permissions of that key"
      : `Check AWS_REGION and AWS_ENDPOINT_URL, and the permissions of ${identity}`;
  }
}

function objectsIn(listing: string, prefix: string): Listed[] {
  const [, ...objects] = listing.split("<Contents>");
  return objects.map((object) => ({
    key: (textOf(object, "Key") ?? "").slice(prefix.length),
    bytes: Number(textOf(object, "Size")),
    modifiedMs: Date.parse(textOf(object, "LastModified") ?? ""),
    ...(coldClasses.includes(textOf(object, "StorageClass") ?? "") && { isCold: true }),
  }));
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
