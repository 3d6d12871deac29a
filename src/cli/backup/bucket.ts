/**
 * A bucket in S3 or on an S3-compatible server. The endpoint and credentials come from the environment variables that
 * AWS's tools use.
 * @module
 */
import { createHash } from "node:crypto";
import { AwsV4Signer } from "aws4fetch";
import { backoffMs, defaultTriesMax, pause } from "../../client/retry.ts";
import { CommandError, exitCodes } from "../exit.ts";
import type { Listed, Store } from "./store.ts";

/** Timeout of one request. It is long enough for the largest object, 24 MiB. */
const requestMaxMs = 300_000;
/** Statuses after which a retry may succeed. */
const retryableStatuses = [408, 429, 500, 502, 503, 504];

interface Answer {
  readonly status: number;
  readonly body: Uint8Array;
}

export class Bucket implements Store {
  readonly name: string;
  /** Ends with a slash. */
  readonly #url: string;
  /** Empty, or ends with a slash. */
  readonly #prefix: string;
  readonly #credentials: { accessKeyId: string; secretAccessKey: string; region: string; sessionToken?: string };

  /** @param place `s3://BUCKET/PREFIX`. */
  constructor(place: string, environment: NodeJS.ProcessEnv) {
    this.name = place;
    const variable = (...names: string[]) => names.map((name) => environment[name]?.trim()).find(Boolean);
    const [bucket = "", ...parts] = place.slice("s3://".length).split("/").filter(Boolean);
    // Keys that consist of these characters need no escaping in URLs, signatures or XML.
    if (![bucket, ...parts].every((part) => /^[\w-][\w.-]*$/.test(part))) {
      throw usage(`Cannot use ${place}. Give s3://BUCKET/PREFIX, with names of a-z A-Z 0-9 . _ -`);
    }
    this.#prefix = parts.map((part) => `${part}/`).join("");
    const [accessKeyId, secretAccessKey] = [variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY")];
    if (accessKeyId === undefined || secretAccessKey === undefined) {
      throw usage(`Cannot use ${place} without credentials. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`);
    }
    const region = variable("AWS_REGION", "AWS_DEFAULT_REGION") ?? "us-east-1";
    const sessionToken = variable("AWS_SESSION_TOKEN");
    this.#credentials = { accessKeyId, secretAccessKey, region, ...(sessionToken && { sessionToken }) };
    const endpoint = variable("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL") ?? `https://s3.${region}.amazonaws.com`;
    if (!/^https?:\/\//.test(endpoint) || !URL.canParse(endpoint)) {
      throw usage(
        `Cannot use ${place}: the endpoint "${endpoint}" is not a URL. Set AWS_ENDPOINT_URL to a URL that begins with https:// or http://`,
      );
    }
    this.#url = `${endpoint.replace(/\/+$/, "")}/${bucket}/`;
  }

  async list(folder: string): Promise<Listed[]> {
    const listed: Listed[] = [];
    const query = new URLSearchParams({ "list-type": "2", prefix: this.#prefix + folder });
    for (;;) {
      const answer = await this.#request("GET", `?${query}`);
      const page = new TextDecoder().decode(answer.body);
      if (answer.status !== 200 || !page.includes("<ListBucketResult")) throw this.#rejected("list", folder, answer);
      for (const object of page.split("<Contents>").slice(1)) {
        const [[key = ""], [size]] = [elements(object, "Key"), elements(object, "Size")];
        listed.push({ key: key.slice(this.#prefix.length), bytes: Number(size) });
      }
      const [token] = elements(page, "NextContinuationToken");
      if (token === undefined || elements(page, "IsTruncated")[0] !== "true") return listed;
      query.set("continuation-token", token);
    }
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    const answer = await this.#request("GET", this.#prefix + key);
    if (answer.status === 200) return answer.body;
    if (codeIn(answer) === "NoSuchKey") return undefined;
    throw this.#rejected("read", key, answer);
  }

  async put(key: string, bytes: Uint8Array<ArrayBuffer>): Promise<void> {
    const answer = await this.#request("PUT", this.#prefix + key, bytes);
    if (answer.status !== 200) throw this.#rejected("write", key, answer);
  }

  async remove(key: string): Promise<void> {
    const answer = await this.#request("DELETE", this.#prefix + key);
    if (answer.status >= 300 && answer.status !== 404) throw this.#rejected("remove", key, answer);
  }

  /** Retries while the connection fails or the server is busy. */
  async #request(method: string, path: string, body?: Uint8Array<ArrayBuffer>): Promise<Answer> {
    const url = this.#url + path;
    // With this header, the server rejects a body that was corrupted in transit. Buckets with object lock require it.
    const headers = body === undefined ? {} : { "content-md5": createHash("md5").update(body).digest("base64") };
    for (let failedTries = 0; ; failedTries++) {
      const isLast = failedTries + 1 >= defaultTriesMax;
      const signed = await new AwsV4Signer({ ...this.#credentials, service: "s3", method, url, headers }).sign();
      try {
        const signal = AbortSignal.timeout(requestMaxMs);
        const response = await fetch(signed.url, {
          method,
          headers: signed.headers,
          body: body ?? null,
          signal,
          redirect: "manual",
        });
        const answer = { status: response.status, body: new Uint8Array(await response.arrayBuffer()) };
        if (isLast || !retryableStatuses.includes(answer.status)) return answer;
      } catch (error) {
        if (isLast) {
          const hint = "Check AWS_ENDPOINT_URL and the network, then run the command again";
          throw new CommandError(`Cannot reach ${this.#url}: ${reasonOf(error)}. ${hint}.`);
        }
      }
      await pause(backoffMs(failedTries));
    }
  }

  #rejected(verb: string, key: string, answer: Answer): CommandError {
    const code = codeIn(answer);
    const hint =
      code === "NoSuchBucket"
        ? "Create the bucket, or correct its name"
        : "Check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL, and the permissions of that key";
    const why = `the server answered with status ${answer.status}${code === undefined ? "" : `, ${code}`}`;
    return new CommandError(`Cannot ${verb} ${this.#url}${this.#prefix}${key}: ${why}. ${hint}.`);
  }
}

function usage(message: string): CommandError {
  return new CommandError(`${message}.`, exitCodes.usage);
}

function codeIn({ body }: Answer): string | undefined {
  return /<Code>(\w+)<\/Code>/.exec(new TextDecoder().decode(body))?.[1];
}

/** The text of each element with this name. */
function elements(xml: string, name: string): string[] {
  const found = xml.matchAll(new RegExp(`<${name}>([^<]*)</${name}>`, "g"));
  return [...found].map(([, text = ""]) => text.replaceAll("&amp;", "&"));
}

/** The message of the innermost cause. The error that `fetch` throws doesn't say why the request failed. */
function reasonOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause === undefined ? error.message.replace(/[.?]$/, "") : reasonOf(error.cause);
}
