/**
 * Installs the chart, and observes the release through the administrator's pod.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { parseDocument } from "yaml";
import { root } from "../../../support/doc-pages.ts";
import type { Namespace } from "./namespace.ts";
import { commandWith } from "./page.ts";
import { startClientPod } from "./programs.ts";

export interface Status {
  readonly id: string;
  readonly voters: readonly string[];
  readonly servers: readonly { id: string; region: string; apiUrl: string; holds: number }[];
}

export const admin = "kubectl exec deploy/tailrace-admin --";
export const upgrade = "helm upgrade tailrace deploy/helm/tailrace --reset-then-reuse-values";
export const installCommand: string = commandWith("--set admin.enabled=true --wait");

export function nodeNames(count: number): string[] {
  return Array.from({ length: count }, (_, ordinal) => `tailrace-${ordinal}`);
}

/** Follows "On a laptop". Afterwards the stream `greetings` has one record. */
export async function install(namespace: Namespace, flags = ""): Promise<void> {
  copyChart(namespace);
  await namespace.runFromPage("tailrace certs init");
  await namespace.runFromPage("create secret generic tailrace-certs ");
  await namespace.runFromPage("create secret generic tailrace-admin ");
  const [output] = await Promise.all([namespace.run(`${installCommand} ${flags} 2>&1`), startClientPod(namespace)]);
  await namespace.runFromPage("tailrace append greetings");
  assert.equal(await namespace.runFromPage("tailrace read greetings"), "hello\n");
  assert.doesNotMatch(output, /PodSecurity/);
}

/** The copy's defaults name the image and fit a small machine, so that the page's commands need no further flags. */
function copyChart({ folder, name, target }: Namespace): void {
  fs.cpSync(path.join(root, "deploy/helm"), path.join(folder, "deploy/helm"), { recursive: true });
  const file = path.join(folder, "deploy/helm/tailrace/values.yaml");
  const values = parseDocument(fs.readFileSync(file, "utf8"));
  values.setIn(["image", "repository"], target.image.repository);
  values.setIn(["image", "tag"], target.image.tag);
  values.setIn(["resources", "requests", "memory"], "128Mi");
  // "kubectl drain" selects pods in all namespaces.
  values.set("podLabels", { test: name });
  fs.writeFileSync(file, values.toString());
  fs.writeFileSync(path.join(folder, "my-values.yaml"), "admin: { enabled: true }\n");
}

export async function uninstall(namespace: Namespace): Promise<void> {
  await namespace.runFromPage("helm uninstall");
  await namespace.run("kubectl wait pods --for delete --timeout 2m -l 'app.kubernetes.io/component in (node,admin)'");
}

/** Waits until the rollout has ended, exactly these nodes vote, and the status has no problem or warning. */
export async function untilHealthy(namespace: Namespace, nodes = 3): Promise<Status> {
  await namespace.runFromPage("kubectl rollout status statefulset");
  return namespace.eventually(async () => {
    const status: Status = JSON.parse(await namespace.run(`${admin} tailrace cluster status --strict --json`));
    assert.deepEqual([...status.voters].sort(), nodeNames(nodes));
    await namespace.run(`kubectl wait pod ${nodeNames(nodes).join(" ")} --for condition=Ready`);
    return status;
  });
}

/** Checks each node's own copy of `greetings`. A pod's name may resolve to its old address for a while. */
export async function assertGreetings(namespace: Namespace, count: number): Promise<void> {
  for (const node of nodeNames(3)) {
    const server = `https://${node}.tailrace-peers.tailrace.svc.cluster.local:8400`;
    const read = `${admin} tailrace read greetings --at-least-offset ${count} --server ${server}`;
    assert.equal(await namespace.eventually(() => namespace.run(read)), "hello\n".repeat(count));
  }
}

export async function assertSucceeds(namespace: Namespace, command: string): Promise<string> {
  const { code, output } = await namespace.attempt(command);
  assert.ok(code === 0, `${command}\n${output}`);
  return output;
}

export async function assertRejected(namespace: Namespace, command: string, reason: RegExp): Promise<void> {
  const { code, output } = await namespace.attempt(command);
  if (code === 0) throw new Error(`${command}\nwas not rejected: ${output}`);
  assert.match(output, reason);
}

export function field(namespace: Namespace, object: string, jsonPath: string): Promise<string> {
  return namespace.run(`kubectl get ${object} -o jsonpath='{${jsonPath}}'`);
}

/** The region that a node should have, given the zone label of a pod or a Kubernetes node. */
export async function regionOf(namespace: Namespace, object: string): Promise<string> {
  return (await field(namespace, object, String.raw`.metadata.labels.topology\.kubernetes\.io/zone`)) || "default";
}
