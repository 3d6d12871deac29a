/**
 * nginx in front of a node, with its default settings.
 * @module
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { temporaryFolder } from "./data-folder.ts";
import { until } from "./until.ts";

export const hasNginx = spawnSync("nginx", ["-v"]).error === undefined;

/** A running nginx. */
export interface Nginx {
  readonly url: string;
  close(): Promise<void>;
}

/**
 * Proxies everything to the server at `upstream`.
 * @param clients The HTTP version that clients use.
 */
export async function startNginx(upstream: string, clients: "HTTP/1.1" | "HTTP/2" = "HTTP/1.1"): Promise<Nginx> {
  const http2 = clients === "HTTP/2" ? " http2" : "";
  return await runNginx(
    (port) => `server { listen 127.0.0.1:${port}${http2}; location / { proxy_pass ${upstream}; } }`,
  );
}

/** Proxies the calls of HTTP/2 clients to the server at `upstream`, over HTTP/2. */
export async function startGrpcNginx(upstream: string): Promise<Nginx> {
  const { host } = new URL(upstream);
  return await runNginx((port) => `server { listen 127.0.0.1:${port} http2; location / { grpc_pass ${host}; } }`);
}

/** @param serversAt The configuration of its servers, which listen on this port. */
export async function runNginx(serversAt: (port: number) => string, folder = temporaryFolder()): Promise<Nginx> {
  const [port = 0] = await freePorts("127.0.0.1", 1);
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
    (name) => `${name}_temp_path "${folder}/${name}";`,
  );
  const config = `
    pid "${folder}/pid"; error_log "${folder}/error.log"; daemon off; master_process off;
    events {}
    http {
      access_log off; ${temporary.join(" ")}
      ${serversAt(port)}
    }`;
  const file = path.join(folder, "nginx.conf");
  fs.writeFileSync(file, config);
  const child: ChildProcess = spawn("nginx", ["-c", file, "-e", path.join(folder, "error.log")], { stdio: "inherit" });
  const ended = new Promise<void>((resolve) => child.once("exit", () => resolve()));
  process.once("exit", () => child.kill("SIGKILL"));
  const url = `http://127.0.0.1:${port}`;
  await until(() => isListening(port));
  return {
    url,
    async close() {
      child.kill("SIGTERM");
      await ended;
    },
  };
}

function isListening(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = net.connect(port, "127.0.0.1");
    socket.on("error", () => resolve(false));
    socket.on("connect", () => {
      socket.destroy();
      resolve(true);
    });
  });
}
