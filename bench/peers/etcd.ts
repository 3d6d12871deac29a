import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { loadSync } from "@grpc/proto-loader";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { host } from "../cluster/setups.ts";
import { grpcCalls } from "./calls.ts";
import { PeerProcess } from "./peer-process.ts";
import type { FoundProgram, Program } from "./programs.ts";
import { type System, smallValue } from "./system.ts";

export const etcd: Program = {
  name: "etcd",
  command: "etcd",
  versionIn: /Version: (\S+)/,
  settings: "defaults; an append is a `Put`",
  source: { kind: "go", package: "go.etcd.io/etcd/server/v3", version: "v3.7.4" },
};

/** A cluster of etcd. */
export interface EtcdCluster extends System {
  readonly processes: readonly PeerProcess[];
}

/** Starts a cluster of `size` members, and waits for its leader. */
export async function startEtcd(program: FoundProgram, folder: string, size: number): Promise<EtcdCluster> {
  const ports = await freePorts(host, 2 * size);
  const members = Array.from({ length: size }, (_, i) => ({
    name: `etcd-${i}`,
    clientUrl: `http://${host}:${ports[2 * i]}`,
    peerUrl: `http://${host}:${ports[2 * i + 1]}`,
  }));
  const urls = members.map(({ clientUrl }) => clientUrl);
  const cluster = members.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(",");
  const processes = members.map(({ name, clientUrl, peerUrl }) => {
    const data = path.join(folder, name);
    return new PeerProcess(program.path, {
      args: [
        ...["--name", name, "--data-dir", data, "--initial-cluster", cluster, "--log-level", "error"],
        ...["--listen-client-urls", clientUrl, "--advertise-client-urls", clientUrl],
        ...["--listen-peer-urls", peerUrl, "--initial-advertise-peer-urls", peerUrl],
      ],
      logFile: `${data}.log`,
    });
  });
  const [first] = processes;
  if (!first) throw new Error("An etcd cluster needs at least one member");
  const system: EtcdCluster = {
    name: etcd.name,
    process: first,
    processes,
    ready: () => first.waitUntilReady(() => leaderOf(urls)),
    smallAppends: async () => grpcCalls(await leaderOf(urls), "/etcdserverpb.KV/Put", [putRequest("key", smallValue)]),
  };
  await system.ready();
  return system;
}

/** The URL of the leader, according to the members' metrics. */
async function leaderOf(urls: readonly string[]): Promise<string> {
  for (const url of urls) {
    const answer = await fetch(`${url}/metrics`);
    if (/^etcd_server_is_leader 1$/m.test(await answer.text())) return url;
  }
  throw new Error("no member is the leader");
}

/** Bytes of a `PutRequest`. */
function putRequest(key: string, value: Uint8Array): Uint8Array {
  const file = fileURLToPath(new URL("etcd-kv.proto", import.meta.url));
  const service = loadSync(file)["etcdserverpb.KV"];
  const put = service !== undefined && "Put" in service ? service["Put"] : undefined;
  if (typeof put !== "object" || !("requestSerialize" in put)) throw new Error("etcd-kv.proto has no KV");
  return put.requestSerialize({ key: Buffer.from(key), value });
}
