/**
 * Real S3 servers on loopback, for tests and benchmarks. `npm run test:tools` installs them.
 * @module
 */
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { AwsClient } from "aws4fetch";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { ServerProcess } from "./node-process.ts";
import { toolPath } from "./tools.ts";

export const s3ServerNames = ["MinIO", "SeaweedFS"] as const;
export type S3ServerName = (typeof s3ServerNames)[number];

export interface S3Server {
  /** `s3://BUCKET`, which exists and is empty. */
  readonly place: string;
  readonly url: string;
  /** The `AWS_` variables for a node, a command or `openStore`. */
  readonly environment: Readonly<Record<string, string>>;
  readonly process: ServerProcess;
  /** Kills the server and deletes its objects. */
  stop(): Promise<void>;
}

const programs = { MinIO: "minio", SeaweedFS: "weed" } as const;
const key = { accessKeyId: "test-key", secretAccessKey: "test-secret" };
const host = "127.0.0.1";

/** For `unless(hasS3Server(name), ...)`. */
export function hasS3Server(name: S3ServerName): boolean {
  return toolPath(programs[name]) !== undefined;
}

/**
 * Resolves when the server stores objects. That takes a second with MinIO, and 15 s with SeaweedFS.
 * @param parent Where its data folder is created.
 */
export async function startS3Server(name: S3ServerName, parent = os.tmpdir()): Promise<S3Server> {
  const program = toolPath(programs[name]);
  if (program === undefined)
    throw new Error(`${name} is not installed. With micromamba, \`npm run test:tools\` installs it.`);
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-s3-"));
  const [port = 0, ...otherPorts] = await freePorts(host, name === "MinIO" ? 1 : 8);
  const server = name === "MinIO" ? startMinio(program, folder, port) : startSeaweed(program, folder, port, otherPorts);
  const stop = async () => {
    await server.end("SIGKILL");
    fs.rmSync(folder, { recursive: true, force: true });
  };
  const url = `http://${host}:${port}`;
  const client = new AwsClient({ ...key, service: "s3", region: "us-east-1", retries: 0 });
  const succeeds = async (method: string, at: string, body: string | null = null) => {
    const signal = AbortSignal.timeout(30_000);
    const response = await client.fetch(url + at, { method, body, signal }).catch(() => undefined);
    await response?.arrayBuffer();
    return response?.ok || response?.status === 409 || undefined;
  };
  try {
    await server.until("it created a bucket", () => succeeds("PUT", "/bucket"));
    // SeaweedFS stores its first object at once, and delays the second until it has warmed up.
    for (const body of ["first", "second"])
      await server.until("it stored an object", () => succeeds("PUT", "/bucket/probe", body));
    await server.until("it removed an object", () => succeeds("DELETE", "/bucket/probe"));
  } catch (error) {
    await stop();
    throw error;
  }
  const environment = {
    AWS_ENDPOINT_URL: url,
    AWS_ACCESS_KEY_ID: key.accessKeyId,
    AWS_SECRET_ACCESS_KEY: key.secretAccessKey,
  };
  return { place: "s3://bucket", url, environment, process: server, stop };
}

/** A command that runs `command` with these variables, for the `program` or `wrapper` of a node or a command. */
export function withVariables(variables: Readonly<Record<string, string>>, command: readonly string[] = []): string[] {
  return ["env", ...Object.entries(variables).map((entry) => entry.join("=")), ...command];
}

function startMinio(program: string, folder: string, port: number): ServerProcess {
  const env = {
    HOME: folder,
    PATH: process.env["PATH"],
    MINIO_ROOT_USER: key.accessKeyId,
    MINIO_ROOT_PASSWORD: key.secretAccessKey,
    MINIO_BROWSER: "off",
    MINIO_UPDATE: "off",
    MINIO_CALLHOME_ENABLE: "off",
  };
  const command = [program, "server", path.join(folder, "data"), "--quiet", "--address", `${host}:${port}`];
  return new ServerProcess(command, { env });
}

function startSeaweed(program: string, folder: string, port: number, otherPorts: readonly number[]): ServerProcess {
  const configuration = path.join(folder, "s3.json");
  const credentials = [{ accessKey: key.accessKeyId, secretKey: key.secretAccessKey }];
  fs.writeFileSync(configuration, JSON.stringify({ identities: [{ name: "test", credentials, actions: ["Admin"] }] }));
  const ports = ["master", "volume", "filer"].flatMap((part) => [`${part}.port`, `${part}.port.grpc`]);
  const flags = [
    ...[`-dir=${folder}`, `-ip=${host}`, `-ip.bind=${host}`, "-master.telemetry=false", "-master.peers=none"],
    ...["-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.minFreeSpace=100MiB"],
    ...["-s3", `-s3.port=${port}`, `-s3.config=${configuration}`, "-s3.port.iceberg=0"],
    ...["filer", "s3"].map((part) => `-${part}.localSocket=${path.join(folder, `${part}.sock`)}`),
    ...[...ports, "s3.port.grpc"].map((flag, i) => `-${flag}=${otherPorts[i]}`),
  ];
  const server = new ServerProcess([program, "server", ...flags], { env: { HOME: folder, TMPDIR: folder } });
  // No flag moves these sockets.
  void server.ended.then(() => {
    for (const part of ["master", "volume", "filer", "s3"])
      for (const each of otherPorts) fs.rmSync(`/tmp/seaweedfs-${part}-grpc-${each}.sock`, { force: true });
  });
  return server;
}
