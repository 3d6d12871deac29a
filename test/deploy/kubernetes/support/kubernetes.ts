/**
 * Simulates the parts of Kubernetes that the rendered chart needs, in network namespaces: the StatefulSet controller,
 * volumes, Service names on a real DNS server, and a proxy for the clients' Service. Each new pod has a new address.
 * There is no scheduler, and neither NetworkPolicies nor resource limits are enforced:
 * deploy/README.md covers those.
 * @module
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as net from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import { present } from "../../../../src/base/assert.ts";
import { writeCommand } from "../../../cluster/support/fly-machine.ts";
import type { Host, Hosts } from "../../../cluster/support/host.ts";
import { makeHosts, whyNoCuts } from "../../../cluster/support/hosts.ts";
import { NameServer, whyNoNameServer } from "../../../cluster/support/name-server.ts";
import { until } from "../../../support/until.ts";
import { issueCertificates } from "./cert-manager.ts";
import type { Labels, Manifest, PodTemplate, Specs, Values } from "./chart.ts";
import { all, namespace, only, render, selects, whyNoHelm } from "./chart.ts";
import { Pod, type Secrets } from "./pod.ts";

export const whyNoKubernetes: string | undefined = whyNoHelm ?? whyNoCuts ?? whyNoNameServer() ?? whyNoMounts();

export interface KubernetesOptions {
  readonly family?: 4 | 6;
  /** Whether pods get the zone label of their Kubernetes node, as they do since Kubernetes 1.35. Default: true. */
  readonly copiesZoneLabel?: boolean;
}

/** A Service still sends new connections to a deleted pod for this long. */
const endpointLagMs = 1000;
const zones = ["zone-a", "zone-b", "zone-c"];

/** The zone of the Kubernetes node `worker-N`, on which the pod with the ordinal N runs. */
export function zoneOf(ordinal: number): string {
  return present(zones[ordinal % zones.length], "there are zones");
}

export class Kubernetes {
  readonly folder: string;
  readonly bin: string;
  readonly hosts: Hosts;
  /** The test's own address in the pods' network. It is also the address of the clients' Service. */
  readonly address: string;
  readonly secrets: Secrets = new Map();
  /** Variables of all containers. */
  readonly environment: Record<string, string> = {};
  /** The pods of the StatefulSet. */
  readonly pods = new Map<string, Pod>();
  manifests: readonly Manifest[] = [];
  /** The lowest number of ready, undeleted pods since a test last reset this field. */
  fewestReady = 0;
  /** Called with each pod of the StatefulSet before it starts. */
  beforeStart: (pod: Pod) => Promise<void> = async () => {};
  /** Called with each deleted pod between its preStop hook and SIGTERM. */
  afterPreStop: (pod: Pod) => Promise<void> = async () => {};
  /** A pod of the StatefulSet starts once this holds, as if it were pulling its image until then. */
  startsWhen: (pod: Pod) => boolean = () => true;
  readonly #options: KubernetesOptions;
  readonly #names: NameServer;
  readonly #created: Pod[] = [];
  readonly #deletedAtMs = new Map<Pod, number>();
  readonly #failures: string[] = [];
  #admin: Pod | undefined;
  #proxy: net.Server | undefined;
  #connections = 0;
  #hostCount = 0;

  private constructor(
    parts: { folder: string; hosts: Hosts; dns: Host; names: NameServer },
    options: KubernetesOptions,
  ) {
    this.folder = parts.folder;
    this.bin = path.join(parts.folder, "bin");
    this.hosts = parts.hosts;
    this.#names = parts.names;
    this.#options = options;
    // The test is the first host of its network.
    this.address = this.#addressOf(parts.dns).replace(/\d+$/, "1");
    writeCommand(this.bin);
  }

  static async start(options: KubernetesOptions = {}): Promise<Kubernetes> {
    const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-kubernetes-"));
    const hosts = await makeHosts();
    const dns = await hosts.add("dns");
    return new Kubernetes({ folder, hosts, dns, names: await NameServer.start(dns, folder) }, options);
  }

  async close(): Promise<void> {
    for (const pod of this.#created) pod.kill();
    this.#proxy?.close();
    this.#names.close();
    await this.hosts.close();
    fs.rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
  }

  /** `helm upgrade --install`, then `kubectl rollout status`. */
  async apply(values: Values): Promise<void> {
    this.manifests = render(values);
    for (const { kind, metadata, data = {} } of this.manifests) {
      if (kind === "ConfigMap") this.secrets.set(metadata.name, data);
    }
    issueCertificates(this.manifests, this.secrets, this.folder);
    this.#proxy ??= await this.#listen();
    this.#admin = undefined;
    await this.reconcile();
  }

  /** The first step of `helm rollback` to a revision with these values. Helm proceeds only if it exits with 0. */
  async runPreRollbackHook(values: Values): Promise<{ code: number | string; output: string }> {
    const { metadata, spec } = only(render(values), "Job");
    assert.equal(metadata.annotations?.["helm.sh/hook"], "pre-rollback");
    const process = (await this.#makePod(metadata.name, spec.template)).exec();
    return { code: await process.ended, output: process.output() };
  }

  /** `helm uninstall`. */
  async uninstall(): Promise<void> {
    const { spec } = only(this.manifests, "StatefulSet");
    const names = [...this.pods.keys()];
    await this.delete(names);
    for (const { kind, metadata } of this.manifests) if (kind === "ConfigMap") this.secrets.delete(metadata.name);
    if (spec.persistentVolumeClaimRetentionPolicy.whenDeleted === "Delete") this.deleteVolumes(names);
  }

  /** Does what the StatefulSet controller does, until all pods have the current template and are ready. */
  async reconcile(): Promise<void> {
    const { metadata, spec } = only(this.manifests, "StatefulSet");
    const names = Array.from({ length: spec.replicas }, (_, ordinal) => `${metadata.name}-${ordinal}`);
    for (const name of names) {
      if (!this.pods.has(name)) await this.#create(name, spec);
      if (spec.podManagementPolicy !== "Parallel") await this.#ready(name);
    }
    // The controller doesn't wait for surplus pods to end before it updates the others.
    const surplus = [...this.pods.keys()].filter((name) => !names.includes(name));
    const scaledDown = this.delete(surplus);
    for (const name of names.reverse()) {
      if (JSON.stringify(this.pod(name).template) !== JSON.stringify(spec.template)) {
        await this.delete([name]);
        await this.#create(name, spec);
      }
      await this.#ready(name);
    }
    await scaledDown;
    if (spec.persistentVolumeClaimRetentionPolicy.whenScaled === "Delete") this.deleteVolumes(surplus);
  }

  /** `kubectl delete pod`. Each node must stop cleanly within its grace period. */
  async delete(names: readonly string[]): Promise<void> {
    const deleting = names.map(async (name) => {
      const pod = this.pod(name);
      this.#deletedAtMs.set(pod, performance.now());
      this.#onChange();
      const ending = await pod.terminate(() => this.afterPreStop(pod));
      if (ending !== 0) this.#failures.push(`${name} stopped with ${ending}`);
      this.pods.delete(name);
      this.#onChange();
    });
    await Promise.all(deleting);
  }

  deleteVolumes(pods: readonly string[]): void {
    for (const name of pods) fs.rmSync(this.volumesOf(name), { recursive: true, force: true });
  }

  /** The folder with a pod's persistent volumes. */
  volumesOf(pod: string): string {
    return path.join(this.folder, "volumes", pod);
  }

  pod(name: string): Pod {
    return present(this.pods.get(name), `the pod ${name} exists`);
  }

  /** The pod of the administrator's Deployment. */
  async admin(): Promise<Pod> {
    if (this.#admin === undefined) {
      const { metadata, spec } = only(this.manifests, "Deployment");
      this.#admin = await this.#makePod(metadata.name, spec.template);
    }
    return this.#admin;
  }

  /** Runs a shell command in the administrator's pod. Resolves with its output if it succeeds. */
  async run(script: string): Promise<string> {
    const process = (await this.admin()).exec(["sh", "-ec", script]);
    assert.equal(await process.ended, 0, `${script}\n${process.output()}`);
    return process.output();
  }

  /** Runs the job of the CronJob once. */
  async runJob(): Promise<void> {
    const { metadata, spec } = only(this.manifests, "CronJob");
    const process = (await this.#makePod(metadata.name, spec.jobTemplate.spec.template)).exec();
    assert.equal(await process.ended, 0, process.output());
  }

  /** The Service for clients: its name in DNS, and its port. */
  get service(): { name: string; port: number } {
    const { metadata, spec } = this.#clientService();
    return { name: nameOf(metadata.name), port: present(spec.ports[0], "a Service has a port").port };
  }

  /** Waits for a condition. Fails at once if a container has failed, and prints the logs of the pods. */
  async until(holds: () => boolean | Promise<boolean>, last?: () => string): Promise<void> {
    try {
      await until(async () => this.#failures.length > 0 || (await holds()), last);
      assert.deepEqual(this.#failures, []);
    } catch (error) {
      this.printLogs();
      throw error;
    }
  }

  /** Prints the logs of the last pods, deleted ones included. */
  printLogs(): void {
    const nodes = this.#created.filter(({ name }) => /-\d+$/.test(name));
    for (const { name, output } of nodes.slice(-8)) console.log(`---- ${name}\n${output.slice(-10_000)}`);
  }

  #ready(name: string): Promise<void> {
    return this.until(
      () => this.pod(name).isReady,
      () => `${name} is not ready`,
    );
  }

  async #create(name: string, { template, volumeClaimTemplates }: Specs["StatefulSet"]): Promise<void> {
    const claims = volumeClaimTemplates.map(({ metadata }) => {
      const folder = path.join(this.volumesOf(name), metadata.name);
      // A new cloud volume has an ext4 file system.
      fs.mkdirSync(path.join(folder, "lost+found"), { recursive: true, mode: 0o700 });
      return [metadata.name, folder];
    });
    const pod = await this.#makePod(name, template, Object.fromEntries(claims));
    this.pods.set(name, pod);
    this.#onChange();
    await this.beforeStart(pod);
    until(() => this.startsWhen(pod))
      .then(() => pod.serve())
      .catch((error) => this.#failures.push(`${name} did not start: ${error}`));
  }

  async #makePod(name: string, template: PodTemplate, claims: Labels = {}): Promise<Pod> {
    const host = await this.hosts.add(`pod${this.#hostCount++}`);
    this.#names.serve(host);
    const ordinal = Number(/\d+$/.exec(name)?.[0] ?? 0);
    const pod = new Pod({
      name,
      template,
      claims,
      host,
      address: this.#addressOf(host),
      nodeName: `worker-${ordinal}`,
      labels: this.#options.copiesZoneLabel === false ? {} : { "topology.kubernetes.io/zone": zoneOf(ordinal) },
      folder: path.join(this.folder, host.name),
      secrets: this.secrets,
      bin: this.bin,
      environment: this.environment,
      onChange: () => this.#onChange(),
      onFailure: (what) => this.#failures.push(what),
    });
    this.#created.push(pod);
    return pod;
  }

  #addressOf({ ipv4, ipv6 }: Host): string {
    return this.#options.family === 6 ? present(ipv6, "a namespace has an IPv6 address") : ipv4;
  }

  #onChange(): void {
    const ready = [...this.pods.values()].filter((pod) => pod.isReady && !this.#deletedAtMs.has(pod));
    this.fewestReady = Math.min(this.fewestReady, ready.length);
    const { serviceName } = only(this.manifests, "StatefulSet").spec;
    const records = all(this.manifests, "Service").flatMap(({ metadata, spec }) => {
      const name = nameOf(metadata.name);
      if (spec.clusterIP !== "None") return [`${this.address} ${name}`];
      return this.#endpoints(spec).flatMap((pod) => [
        `${pod.address} ${name}`,
        ...(metadata.name === serviceName ? [`${pod.address} ${pod.name}.${name}`] : []),
      ]);
    });
    // The name is empty because each record is already a complete line of the hosts file: an address and a name.
    this.#names.answer("", records);
  }

  #endpoints({ selector, publishNotReadyAddresses }: Specs["Service"]): Pod[] {
    const isDropped = (pod: Pod) => performance.now() > (this.#deletedAtMs.get(pod) ?? Infinity) + endpointLagMs;
    return [...this.pods.values()]
      .filter((pod) => selects(selector, pod.template.metadata.labels))
      .filter((pod) => publishNotReadyAddresses || (pod.isReady && !isDropped(pod)));
  }

  #clientService(): Manifest<Specs["Service"]> {
    const found = all(this.manifests, "Service").find(({ spec }) => spec.clusterIP !== "None");
    return present(found, "there is a Service for clients");
  }

  /** Like kube-proxy, it picks one endpoint for each connection, and tries no other. */
  async #listen(): Promise<net.Server> {
    const server = net.createServer((client) => {
      const { spec } = this.#clientService();
      const endpoints = this.#endpoints(spec);
      const pod = endpoints[this.#connections++ % endpoints.length];
      if (pod === undefined) return void client.destroy();
      const upstream = net.connect(pod.endpoint(spec.ports[0]?.targetPort ?? ""));
      client.setNoDelay().on("error", () => upstream.destroy());
      upstream.setNoDelay().on("error", () => client.destroy());
      client.pipe(upstream).pipe(client);
    });
    await new Promise<void>((resolve) => server.listen(this.service.port, this.address, resolve));
    return server;
  }
}

function nameOf(service: string): string {
  return `${service}.${namespace}.svc.cluster.local`;
}

function whyNoMounts(): string | undefined {
  const { status } = spawnSync("unshare", ["--mount", "--pid", "--fork", "chroot", "/", "true"], { stdio: "ignore" });
  return status === 0 ? undefined : "containers need namespaces and chroot";
}
