/** Certificates that are renewed while clients append and follow: no request fails, on any runtime. */
import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import * as fs from "node:fs";
import * as https from "node:https";
import * as path from "node:path";
import { after, test } from "node:test";
import type { TLSSocket } from "node:tls";
import { createGrpcTransport } from "@connectrpc/connect-node";
import type { PemPair } from "../../../src/certs/authority.ts";
import { createClient, type TailraceClient } from "../../../src/client/common/client.ts";
import { followParts } from "../../../src/client/read/follower.ts";
import { atOffset } from "../../../src/client/read/reader.ts";
import { makeWeakPair, TestAuthority } from "../../support/certificates.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { Http2Session } from "../../support/http2-session.ts";
import { startNode } from "../../support/node-process.ts";
import {
  compileForNode,
  hasDeno,
  type RuntimeProgram,
  removeCompiled,
  runtimePrograms,
} from "../../support/runtimes.ts";
import { until } from "../../support/until.ts";

const folder = temporaryFolder();
after(removeCompiled);

test("a renewed certificate is used for new connections, and no request fails", { timeout: 120_000 }, async () => {
  compileForNode();
  const authority = await TestAuthority.create(path.join(folder, "authority"));
  // Each run mostly waits for its node to reload the files, so the runtimes are tested concurrently.
  await Promise.all(runtimePrograms.filter(({ runtime }) => runtime !== "deno" || hasDeno).map(renewAt(authority)));
});

const renewAt =
  (authority: TestAuthority) =>
  async ({ runtime, program }: RuntimeProgram) => {
    const secret = new Secret(path.join(folder, `${runtime}-secret`));
    const make = () => authority.make({ kind: "server", name: "log", hosts: [{ type: "ip", value: "127.0.0.1" }] });
    const [first, second, third] = [await make(), await make(), await make()];
    secret.replace(first);
    const args = ["--tls-cert", secret.cert, "--tls-key", secret.key];
    const node = await startNode({ data: path.join(folder, runtime), program, args, ca: authority.pem });
    const load = new Load(node.url, authority.pem);
    try {
      await load.seen(first);

      secret.replace(second);
      await load.seen(second);

      secret.write("tls.crt", third.certificate);
      const complaint = `The key in ${secret.key} does not belong to the certificate in ${secret.cert}`;
      await node.until("it reported the pair", () => node.output().includes(complaint) || undefined);
      await load.appends(20);
      assert.equal(load.serialNumber, serialNumberOf(second), "the old pair stays in use");
      secret.write("tls.key", third.key);
      await load.seen(third);
      assert.equal(node.output().split(complaint).length, 2, "it is reported once");

      // Bun would accept the weak key.
      if (runtime !== "bun") {
        secret.replace(await makeWeakPair());
        const why = `The certificate in ${secret.cert} can't be used`;
        await node.until("it reported the weak key", () => node.output().includes(why) || undefined);
        await load.appends(20);
        assert.equal(load.serialNumber, serialNumberOf(third));
      }
    } catch (error) {
      throw new Error(`on ${runtime}: ${error}\n${node.output()}`, { cause: error });
    } finally {
      await load.stop();
    }
    assert.equal(await node.end("SIGTERM"), 0);
  };

/** Files as Kubernetes mounts a secret: links to a folder that is replaced as a whole. */
class Secret {
  readonly cert: string;
  readonly key: string;
  readonly #folder: string;
  #versions = 0;

  constructor(folder: string) {
    fs.mkdirSync(folder);
    this.#folder = folder;
    this.cert = path.join(folder, "tls.crt");
    this.key = path.join(folder, "tls.key");
    for (const file of [this.cert, this.key]) fs.symlinkSync(path.join("..data", path.basename(file)), file);
  }

  replace({ certificate, key }: PemPair): void {
    const version = `..version-${++this.#versions}`;
    fs.mkdirSync(path.join(this.#folder, version));
    fs.writeFileSync(path.join(this.#folder, version, "tls.crt"), certificate);
    fs.writeFileSync(path.join(this.#folder, version, "tls.key"), key);
    const link = path.join(this.#folder, "..data");
    fs.symlinkSync(version, `${link}_tmp`);
    fs.renameSync(`${link}_tmp`, link);
  }

  /** Replaces a single file. */
  write(name: string, text: string): void {
    fs.writeFileSync(path.join(this.#folder, name), text);
  }
}

/** Appends over one long-lived connection and over new ones, and follows the stream meanwhile. Nothing is retried. */
class Load {
  /** The serial number of the certificate on the newest connection. */
  serialNumber = "";
  #appended = 0;
  #followed = 0;
  #isStopping = false;
  #failure: unknown;
  readonly #session: Http2Session;
  readonly #leaving = new AbortController();
  readonly #running: readonly Promise<void>[];
  readonly #following: Promise<void>;

  constructor(url: string, ca: string) {
    this.#session = new Http2Session(url, undefined, { ca });
    const client = createClient(createGrpcTransport({ baseUrl: url, sessionManager: this.#session }));
    const failed = (error: unknown) => {
      this.#failure ??= error;
    };
    this.#running = [
      this.#appendOnOneConnection(client).catch(failed),
      this.#appendOnNewConnections(url, ca).catch(failed),
    ];
    this.#following = this.#follow(client, failed).catch(failed);
  }

  /** Resolves when the node presents this certificate to a new connection. */
  async seen(pair: PemPair): Promise<void> {
    await this.#until(() => this.serialNumber === serialNumberOf(pair));
  }

  /** Resolves after this many more appends. */
  async appends(count: number): Promise<void> {
    const end = this.#appended + count;
    await this.#until(() => this.#appended >= end);
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
    await this.#until(() => this.#followed === this.#appended);
    this.#leaving.abort();
    await this.#following;
    this.#session.close();
  }

  async #until(holds: () => boolean): Promise<void> {
    await until(() => this.#failure !== undefined || holds());
    if (this.#failure !== undefined) throw this.#failure;
  }

  async #appendOnOneConnection(client: TailraceClient): Promise<void> {
    while (!this.#isStopping) {
      await client.log.append({ stream: "s", records: [{}] });
      this.#appended++;
      await pause();
    }
  }

  async #appendOnNewConnections(url: string, ca: string): Promise<void> {
    while (!this.#isStopping) {
      this.serialNumber = await appendOnce(`${url}/v1/streams/s/records`, ca);
      this.#appended++;
      await pause();
    }
  }

  async #follow(client: TailraceClient, onDisconnected: (why: Error) => void): Promise<void> {
    await until(() => this.#appended > 0);
    for await (const { batches } of followParts(client, {
      stream: "s",
      start: atOffset(0),
      signal: this.#leaving.signal,
      onDisconnected,
    })) {
      this.#followed += batches.length;
    }
  }
}

/** Appends a record on a new connection. Returns the serial number of the node's certificate. */
function appendOnce(url: string, ca: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { method: "POST", ca, agent: false, headers: { "content-type": "text/plain" } };
    const request = https.request(url, options, (answer) => {
      const { serialNumber } = (answer.socket as TLSSocket).getPeerCertificate();
      answer.resume();
      answer.on("end", () => {
        if (answer.statusCode === 200) resolve(serialNumber);
        else reject(new Error(`status ${answer.statusCode}`));
      });
    });
    request.on("error", reject);
    request.end("a");
  });
}

function serialNumberOf({ certificate }: PemPair): string {
  return new X509Certificate(certificate).serialNumber;
}

function pause(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, 100));
}
