/**
 * Runs the programs of ../pod/ in the cluster. They need no image of their own: with `BUN_BE_BUN`, the executable is Bun.
 * @module
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { shellWord } from "../../../../src/base/shell-word.ts";
import type { Report } from "../pod/load.ts";
import type { Namespace } from "./namespace.ts";

const bun = "env BUN_BE_BUN=1 tailrace";

export function startClientPod(namespace: Namespace): Promise<void> {
  const programs = ["load", "get"];
  return startPod(namespace, { name: "client", programs, secretName: "tailrace-admin", command: "sleep infinity" });
}

/** Serves `s3://bucket` at `https://bucket:9000`, with a certificate from the authority in `company-ca.crt`. */
export async function startBucket(namespace: Namespace): Promise<void> {
  await namespace.run(`mkdir company; cd company; tailrace certs init --host bucket; cp certs/ca.crt ../company-ca.crt
    kubectl create secret tls bucket-tls --cert certs/server.crt --key certs/server.key
    kubectl create service clusterip bucket --tcp 9000`);
  const command = `${bun} /programs/bucket.js`;
  await startPod(namespace, { name: "bucket", programs: ["bucket"], secretName: "bucket-tls", command });
}

/**
 * Makes a change while clients append through the Service. Each append must succeed, and be stored once.
 * @param options.mayFail Tolerates failed requests, but no lost or repeated record.
 */
export async function underLoad(
  namespace: Namespace,
  change: () => Promise<unknown>,
  { mayFail = false } = {},
): Promise<void> {
  const service = "https://tailrace.tailrace.svc.cluster.local:8400";
  const load = namespace.start(`kubectl exec -i client -- ${bun} /programs/load.js ${service}`);
  try {
    await Promise.race([once(load.stdout, "data"), load.ended]);
    await change();
  } finally {
    load.stdin.end();
  }
  const { code, stdout, output } = await load.ended;
  assert.equal(code, 0, output);
  const { acknowledged, slowestMs, failures, violations }: Report = JSON.parse(stdout.slice(stdout.indexOf("{")));
  console.log(`          ${acknowledged} appends, the slowest in ${slowestMs} ms, ${failures.length} failures`);
  assert.deepEqual(violations, []);
  assert.ok(acknowledged > failures.length, `Most appends failed: ${failures[0]}`);
  assert.ok(mayFail || failures.length === 0, [`${failures.length} failures:`, ...failures.slice(0, 10)].join("\n"));
}

export async function get(
  namespace: Namespace,
  url: string,
  tls: { readonly ca?: string; readonly cert?: string; readonly key?: string } = {},
): Promise<{ status: number; body: string }> {
  const command = `kubectl exec -i client -- ${bun} /programs/get.js ${shellWord(url)}`;
  return JSON.parse(await namespace.run(command, JSON.stringify(tls)));
}

async function startPod(
  namespace: Namespace,
  options: { name: string; programs: readonly string[]; secretName: string; command: string },
): Promise<void> {
  const { name, programs, secretName, command } = options;
  const sources = programs.map((program) => fileURLToPath(new URL(`../pod/${program}.ts`, import.meta.url)));
  const build = [process.execPath, "build", "--target=bun", `--outdir=${name}`, ...sources];
  await namespace.run(`${build.map(shellWord).join(" ")}; kubectl create configmap ${name} --from-file ${name}`);
  const { repository, tag } = namespace.target.image;
  const container = {
    name,
    image: `${repository}:${tag}`,
    imagePullPolicy: "IfNotPresent",
    command: command.split(" "),
    resources: { requests: { cpu: "100m" } },
    securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } },
    volumeMounts: [
      { name: "programs", mountPath: "/programs" },
      { name: "certs", mountPath: "/certs" },
    ],
  };
  const spec = {
    containers: [container],
    automountServiceAccountToken: false,
    enableServiceLinks: false,
    terminationGracePeriodSeconds: 1,
    securityContext: { runAsNonRoot: true, seccompProfile: { type: "RuntimeDefault" } },
    volumes: [
      { name: "programs", configMap: { name } },
      { name: "certs", secret: { secretName } },
    ],
  };
  const pod = { apiVersion: "v1", kind: "Pod", metadata: { name, labels: { app: name } }, spec };
  await namespace.run("kubectl create -f -", JSON.stringify(pod));
  await namespace.run(`kubectl wait pod ${name} --for condition=Ready --timeout 5m`);
}
