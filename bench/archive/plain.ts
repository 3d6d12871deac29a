/**
 * The yardstick: parallel transfers by the runtime's `fetch`, which hash and verify nothing.
 * @module
 */
import { setTimeout as sleep } from "node:timers/promises";
import { AwsClient } from "aws4fetch";
import type { S3Server } from "../../test/support/s3-servers.ts";

const atOnce = 8;

export class PlainTransfers {
  readonly #client: AwsClient;
  readonly #bucket: string;

  constructor({ environment, place }: S3Server) {
    const { AWS_ACCESS_KEY_ID: accessKeyId = "", AWS_SECRET_ACCESS_KEY: secretAccessKey = "" } = environment;
    this.#client = new AwsClient({ accessKeyId, secretAccessKey, service: "s3", region: "us-east-1", retries: 0 });
    this.#bucket = place.slice("s3://".length);
  }

  /** Returns MB/s. */
  upload(url: string, count: number, body: Uint8Array<ArrayBuffer>): Promise<number> {
    const keys = Array.from({ length: count }, (_, number) => `plain/${number}`);
    return this.#each(keys, async (key) => {
      await this.#request(url, key, { method: "PUT", body });
      return body.length;
    });
  }

  /** Uploads no faster than `megabytesPerS`, to show what the server alone costs its neighbours. */
  async pacedUpload(url: string, count: number, body: Uint8Array<ArrayBuffer>, megabytesPerS: number): Promise<void> {
    const requests: Promise<number>[] = [];
    for (let number = 0; number < count; number++) {
      requests.push(this.#request(url, `paced/${number}`, { method: "PUT", body }));
      await sleep(body.length / 1000 / megabytesPerS);
    }
    await Promise.all(requests);
  }

  /** Returns MB/s. */
  download(url: string, keys: readonly string[]): Promise<number> {
    return this.#each(keys, (key) => this.#request(url, key, {}));
  }

  async #each(keys: readonly string[], transfer: (key: string) => Promise<number>): Promise<number> {
    const [left, sinceMs] = [keys.values(), performance.now()];
    let bytes = 0;
    const work = async () => {
      for (const key of left) {
        const transferred = await transfer(key);
        bytes += transferred;
      }
    };
    await Promise.all(Array.from({ length: atOnce }, work));
    return bytes / 1000 / (performance.now() - sinceMs);
  }

  async #request(url: string, key: string, init: RequestInit): Promise<number> {
    const signed = await this.#client.sign(`${url}/${this.#bucket}/${key}`, { method: init.method ?? "GET" });
    const response = await fetch(signed.url, { ...init, headers: signed.headers });
    const { byteLength } = await response.arrayBuffer();
    if (!response.ok) throw new Error(`A request for ${key} failed with status ${response.status}`);
    return byteLength;
  }
}
