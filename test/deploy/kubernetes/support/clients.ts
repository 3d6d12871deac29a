/**
 * Clients of a cluster on Kubernetes, which call its Service as the administrator.
 * @module
 */
import assert from "node:assert/strict";
import * as https from "node:https";
import { setTimeout as sleep } from "node:timers/promises";
import { present } from "../../../../src/base/assert.ts";
import type { Kubernetes } from "./kubernetes.ts";
import type { Pod } from "./pod.ts";

const streams = ["load-a", "load-b", "load-c"];
const restMs = 100;

export interface ClusterView {
  readonly cluster: { readonly id: string; readonly leader: string; readonly voters: readonly string[] };
  readonly servers: readonly { id: string; region: string; apiUrl: string; leadsStreams: readonly string[] }[];
}

/**
 * Sends one request on a new connection, and never repeats it. Rejects unless it succeeds.
 * @param pod The pod to call instead of the Service.
 */
export function call(kubernetes: Kubernetes, path: string, body?: string, pod?: Pod): Promise<string> {
  const secret = present(kubernetes.secrets.get("tailrace-admin"), "the administrator has a certificate");
  const options = {
    host: pod?.address ?? kubernetes.address,
    port: pod?.endpoint("api").port ?? kubernetes.service.port,
    servername: kubernetes.service.name,
    path,
    method: body === undefined ? "GET" : "POST",
    headers: { "content-type": "text/plain" },
    ca: secret["ca.crt"],
    cert: secret["tls.crt"],
    key: secret["tls.key"],
    agent: false,
  };
  return new Promise((resolve, reject) => {
    const request = https.request(options, (response) => {
      let text = "";
      response.on("data", (chunk: Buffer) => {
        text += chunk;
      });
      response.on("error", reject);
      response.on("end", () => ((response.statusCode ?? 500) < 300 ? resolve(text) : reject(new Error(text))));
    });
    request.on("error", reject);
    request.end(body);
  });
}

export async function clusterView(kubernetes: Kubernetes, pod?: Pod): Promise<ClusterView> {
  return JSON.parse(await call(kubernetes, "/v1/cluster", undefined, pod));
}

/** Waits until exactly these nodes vote, and `tailrace cluster status` has no problem or warning. */
export async function untilVoters(kubernetes: Kubernetes, voters: readonly string[]): Promise<void> {
  let last = "";
  await kubernetes.until(
    async () => {
      const status = (await kubernetes.admin()).exec(["tailrace", "cluster", "status"]);
      const isHealthy = (await status.ended) === 0 && status.output().includes("nothing is wrong");
      last = status.output();
      if (isHealthy && String((await clusterView(kubernetes)).cluster.voters) === String(voters)) return true;
      await sleep(500);
      return false;
    },
    () => last,
  );
}

/**
 * Makes a change while clients append. Every append must succeed, and be stored once and in order.
 * - One client for each of three streams opens a connection for each append, and doesn't retry.
 * - `tailrace append` runs in the administrator's pod, and keeps its connection.
 */
export async function underLoad(kubernetes: Kubernetes, name: string, change: () => Promise<void>): Promise<void> {
  const failures: string[] = [];
  let isDone = false;
  const writers = streams.map(async (suffix) => {
    const stream = `${name}-${suffix}`;
    let expected = "";
    for (let number = 0; !isDone; number++) {
      await call(kubernetes, `/v1/streams/${stream}/records`, `${number}`).catch((error) =>
        failures.push(`${new Date().toISOString()} ${error}`),
      );
      expected += `${number}\n`;
      await sleep(restMs);
    }
    return { stream, expected };
  });
  // The loop ends when the stream NAME-end exists.
  const count = `while ! tailrace streams describe ${name}-end >/dev/null 2>&1; do
    for i in $(seq 30); do n=$((n + 1)); echo $n; sleep 0.1; done; done`;
  const piped = kubernetes.run(`(${count}) | tailrace append ${name}-piped --producer ${name} --json`);
  piped.catch(() => {});
  try {
    await change();
  } finally {
    isDone = true;
  }
  const written = await Promise.all(writers);
  if (failures.length > 0) kubernetes.printLogs();
  assert.deepEqual(failures, []);
  await call(kubernetes, `/v1/streams/${name}-end/records`, "end");
  const records = Number(present(/"records": ?"?(\d+)/.exec(await piped)?.[1], await piped));
  written.push({ stream: `${name}-piped`, expected: Array.from({ length: records }, (_, i) => `${i + 1}\n`).join("") });
  for (const { stream, expected } of written) {
    assert.ok(expected.length > 20, stream);
    assert.equal(await kubernetes.run(`tailrace read ${stream} --consistency linearizable`), expected);
  }
}
