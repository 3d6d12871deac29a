/**
 * A pod, run from its template as a kubelet would: init containers, variables, volumes, user, probes, preStop and grace
 * period. A container is process 1 of its own namespace, in the pod's network and with its own root. This machine's
 * programs stand in for the image.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { present } from "../../../../src/base/assert.ts";
import type { Host } from "../../../cluster/support/host.ts";
import { getSecurely } from "../../../support/certificates.ts";
import { cliCommand, ServerProcess } from "../../../support/node-process.ts";
import { initOf } from "../../support/image.ts";
import type { Container, Labels, PodTemplate, Probe, Projection, Volume } from "./chart.ts";

/** Secrets and config maps: their keys and contents, by name. */
export type Secrets = Map<string, Labels>;

export interface PodOptions {
  readonly name: string;
  readonly template: PodTemplate;
  /** Labels that Kubernetes adds to those of the template. */
  readonly labels: Labels;
  readonly nodeName: string;
  readonly host: Host;
  readonly address: string;
  /** Folder for its ephemeral volumes. */
  readonly folder: string;
  /** The folders of its persistent volumes, by name. */
  readonly claims: Labels;
  readonly secrets: Secrets;
  /** Folder that contains the command `tailrace`. */
  readonly bin: string;
  /** Variables that Kubernetes gives to each container. */
  readonly environment: Labels;
  /** Called when the pod becomes ready or unready. */
  readonly onChange: () => void;
  /** Called for anything that would make the kubelet restart a container. */
  readonly onFailure: (what: string) => void;
}

export const serviceAccountToken = "token-of-the-service-account";
const checkout = fileURLToPath(new URL("../../../..", import.meta.url));
const systemFolders = ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc", "/dev", "/proc", "/sys"];
/** The executable, or the runtime and the sources. */
const programFolders = [path.dirname(cliCommand[0]), checkout, fs.realpathSync(path.join(checkout, "node_modules"))];

export class Pod {
  readonly name: string;
  readonly address: string;
  readonly host: Host;
  readonly template: PodTemplate;
  isReady = false;
  /** The number of readiness probes for which the node returned an error status. */
  unreadyAnswers = 0;
  readonly #options: PodOptions;
  readonly #volumes = new Map<string, string>();
  readonly #processes: ServerProcess[] = [];
  #main: ServerProcess | undefined;
  #isStopping = false;

  constructor(options: PodOptions) {
    this.#options = options;
    this.name = options.name;
    this.address = options.address;
    this.host = options.host;
    this.template = options.template;
    fs.mkdirSync(path.join(options.folder, "root"), { recursive: true });
    for (const [name, folder] of Object.entries(options.claims)) this.#volumes.set(name, this.#writable(folder));
    for (const volume of options.template.spec.volumes ?? []) this.#volumes.set(volume.name, this.#makeVolume(volume));
  }

  /** The output of all its containers. */
  get output(): string {
    return this.#processes.map((process) => process.output()).join("");
  }

  /** The address of a named port of its container. */
  endpoint(portName: string): { host: string; port: number; authority: string } {
    const found = this.template.spec.containers[0].ports?.find(({ name }) => name === portName);
    const port = present(found, `the container has the port ${portName}`).containerPort;
    const host = this.address;
    return { host, port, authority: `${host.includes(":") ? `[${host}]` : host}:${port}` };
  }

  /** Runs a pod that is meant to serve until it is deleted. */
  async serve(): Promise<void> {
    const { initContainers = [], containers } = this.template.spec;
    for (const container of initContainers) {
      const ending = await this.#start(container).ended;
      if (ending !== 0) return this.#fail(`the init container ${container.name} ended with ${ending}`);
    }
    this.#main = this.#start(containers[0]);
    void this.#probe(containers[0]);
    this.#fail(`the container ended with ${await this.#main.ended}`);
  }

  /** Starts a command in its container, as `kubectl exec` does. By default, the container's own command. */
  exec(command?: readonly string[]): ServerProcess {
    return this.#start(this.template.spec.containers[0], command);
  }

  /**
   * Resolves with the container's exit code, or with the signal that had to end it.
   * @param afterPreStop Runs between the preStop hook and SIGTERM.
   */
  async terminate(afterPreStop: () => Promise<void>): Promise<number | string> {
    const { terminationGracePeriodSeconds = 30, containers } = this.template.spec;
    const main = present(this.#main, "a pod that is deleted has started");
    const timer = setTimeout(() => this.kill(), 1000 * terminationGracePeriodSeconds);
    const hook = this.exec(present(containers[0].lifecycle, "the node has a preStop hook").preStop.exec.command);
    assert.deepEqual([await hook.ended, hook.output()], [0, ""]);
    await afterPreStop();
    this.#isStopping = true;
    process.kill(initOf(main), "SIGTERM");
    const ending = await main.ended;
    clearTimeout(timer);
    this.kill();
    return ending;
  }

  kill(): void {
    this.#isStopping = true;
    this.isReady = false;
    for (const process of this.#processes) void process.end("SIGKILL");
  }

  /** With `fsGroup`, a volume belongs to root and to that group. */
  #writable(folder: string): string {
    fs.mkdirSync(folder, { recursive: true });
    fs.chownSync(folder, 0, this.template.spec.securityContext.fsGroup);
    fs.chmodSync(folder, 0o2775);
    return folder;
  }

  #makeVolume({ name, secret, projected }: Volume): string {
    const folder = this.#writable(path.join(this.#options.folder, name));
    const sources = projected?.sources ?? (secret ? [{ secret: { name: secret.secretName } }] : []);
    for (const { secret: fromSecret, configMap, serviceAccountToken: token } of sources) {
      const files = token
        ? { [token.path]: serviceAccountToken }
        : this.#project(present(fromSecret ?? configMap, "the source is of a known kind"));
      for (const [file, content] of Object.entries(files)) {
        fs.writeFileSync(path.join(folder, file), content, { mode: (secret ?? projected)?.defaultMode ?? 0o644 });
      }
    }
    return folder;
  }

  #project({ name, items }: Projection): Labels {
    const data = present(this.#options.secrets.get(name), `the secret ${name} exists`);
    if (items === undefined) return data;
    return Object.fromEntries(items.map(({ key, path }) => [path, present(data[key], `${name} has ${key}`)]));
  }

  #start(container: Container, command?: readonly string[]): ServerProcess {
    const { host, folder, bin } = this.#options;
    const { runAsUser, runAsGroup, fsGroup } = this.template.spec.securityContext;
    const root = path.join(folder, "root");
    const bind = (from: string, to: string) =>
      `mkdir -p ${quote(root + to)}; mount --rbind ${quote(from)} ${quote(root + to)}`;
    const image = [...systemFolders, ...programFolders, bin].filter((name) => fs.existsSync(name));
    const script = [
      `mount -t tmpfs -o mode=755 root ${quote(root)}`,
      ...image.map((name) => bind(name, name)),
      ...(container.volumeMounts ?? []).flatMap(({ name, mountPath, readOnly }) => [
        bind(present(this.#volumes.get(name), `the pod has the volume ${name}`), mountPath),
        ...(readOnly ? [`mount -o remount,bind,ro ${quote(root + mountPath)}`] : []),
      ]),
      ...(container.securityContext.readOnlyRootFilesystem ? [`mount -o remount,bind,ro ${quote(root)}`] : []),
      // Changing the user disables `unshare --kill-child`, so setpriv sets the parent-death signal again.
      `exec chroot --userspec=${runAsUser}:${runAsGroup} --groups=${fsGroup} ${quote(root)} setpriv --pdeathsig KILL "$@"`,
    ];
    const variables = this.#variables(container);
    const words = command ?? container.command.map((word) => expand(word, variables));
    // The mounts exist only in this mount namespace, so removing the folder can't delete the mounted files.
    const mounted = ["unshare", "--mount", "--mount-proc", "sh", "-ec", script.join("\n"), "sh"];
    const processes = this.#main
      ? ["nsenter", "--pid", "--target", String(initOf(this.#main))]
      : ["unshare", "--pid", "--kill-child"];
    const isolated = [...host.wrapper, ...processes, ...mounted];
    const env = { PATH: `${bin}:/usr/sbin:/usr/bin:/sbin:/bin`, HOME: "/", UV_THREADPOOL_SIZE: "16", ...variables };
    const started = new ServerProcess([...isolated, ...words], { env });
    this.#processes.push(started);
    return started;
  }

  #variables({ env = [], envFrom = [] }: Container): Labels {
    const { name, nodeName, address, labels, secrets, environment } = this.#options;
    const fields: Labels = { "metadata.name": name, "spec.nodeName": nodeName, "status.podIP": address };
    const variables: Record<string, string> = { ...environment };
    for (const { secretRef } of envFrom) {
      assert.ok(secretRef.optional || secrets.has(secretRef.name), `the secret ${secretRef.name} is missing`);
      Object.assign(variables, secrets.get(secretRef.name));
    }
    for (const { name, value = "", valueFrom } of env) {
      const reference = valueFrom?.configMapKeyRef;
      if (reference !== undefined) {
        const found = secrets.get(reference.name)?.[reference.key];
        assert.ok(found !== undefined || reference.optional, `the ConfigMap ${reference.name} is missing`);
        if (found !== undefined) variables[name] = found;
        continue;
      }
      const field = valueFrom?.fieldRef?.fieldPath;
      const label = /^metadata\.labels\['(.+)'\]$/.exec(field ?? "")?.[1];
      if (field === undefined) variables[name] = expand(value, variables);
      else if (label === undefined) variables[name] = present(fields[field], `${field} is a known field`);
      else variables[name] = labels[label] ?? "";
    }
    return variables;
  }

  async #probe({ startupProbe, livenessProbe, readinessProbe }: Container): Promise<void> {
    if (startupProbe) {
      await this.#repeat(startupProbe, (status, hasFailed) => {
        if (hasFailed) this.#fail("the startup probe failed");
        return isSuccess(status) ? "done" : "again";
      });
    }
    if (livenessProbe) {
      void this.#repeat(livenessProbe, (_, hasFailed) => {
        if (hasFailed) this.#fail("the liveness probe failed");
        return "again";
      });
    }
    if (readinessProbe === undefined) return this.#setReady(true);
    await this.#repeat(readinessProbe, (status, hasFailed) => {
      if (isSuccess(status) || hasFailed) this.#setReady(!hasFailed);
      if (status !== undefined && !isSuccess(status)) this.unreadyAnswers++;
      return "again";
    });
  }

  /** A kubelet presents no certificate, and doesn't verify the pod's. */
  async #repeat(probe: Probe, on: (status: number | undefined, hasFailed: boolean) => "done" | "again"): Promise<void> {
    const { httpGet, periodSeconds, timeoutSeconds, failureThreshold } = probe;
    const url = `${httpGet.scheme.toLowerCase()}://${this.endpoint(httpGet.port).authority}${httpGet.path}`;
    for (let failures = 0; !this.#isStopping; await sleep(1000 * periodSeconds, undefined, { ref: false })) {
      const answer = getSecurely(url, { rejectUnauthorized: false }).catch(() => undefined);
      const status = (await Promise.race([answer, sleep(1000 * timeoutSeconds, undefined, { ref: false })]))?.status;
      failures = isSuccess(status) ? 0 : failures + 1;
      if (this.#isStopping || on(status, failures >= failureThreshold) === "done") return;
    }
  }

  #setReady(isReady: boolean): void {
    if (isReady === this.isReady) return;
    this.isReady = isReady;
    this.#options.onChange();
  }

  #fail(what: string): void {
    if (!this.#isStopping) this.#options.onFailure(`${this.name}: ${what}`);
  }
}

function isSuccess(status: number | undefined): boolean {
  return status !== undefined && status >= 200 && status < 400;
}

/** Kubernetes replaces `$(NAME)` if the variable exists, and `$$` by `$`. */
function expand(text: string, variables: Labels): string {
  return text.replace(/\$\$|\$\((\w+)\)/g, (all, name?: string) => (name ? (variables[name] ?? all) : "$"));
}

function quote(word: string): string {
  return `'${word.replaceAll("'", "'\\''")}'`;
}
