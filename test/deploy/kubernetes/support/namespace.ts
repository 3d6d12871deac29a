/**
 * A new namespace in the cluster that the caller named, and a temporary folder in which the page's commands run.
 * Commands see only a private kubeconfig, which has that one context.
 * @module
 */
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { writeCommand } from "../../../cluster/support/fly-machine.ts";
import { commandWith } from "./page.ts";
import { type Job, type Result, Shell } from "./shell.ts";

export interface Image {
  readonly repository: string;
  readonly tag: string;
}

export interface Target {
  readonly context: string;
  readonly image: Image;
  readonly previousImage?: Image;
}

export interface Scenario {
  /** An object without which the scenario is skipped, as KIND/NAME. */
  readonly needs?: string;
  /** By title. Each step builds on the earlier ones. */
  readonly steps: Readonly<Record<string, (namespace: Namespace) => Promise<void>>>;
}

const waitMaxMs = 240_000;
const pauseMs = 1000;
/** These variables could send a command to another cluster or namespace. */
const overridingVariables = /^(HELM_(KUBE|NAMESPACE|DRIVER)|KUBERNETES_|POD_NAMESPACE|TAILRACE_|BASH_ENV)/;

export class Namespace {
  readonly name: string = `tailrace-test-${randomBytes(4).toString("hex")}`;
  readonly folder: string = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-kubernetes-"));
  readonly target: Target;
  /** Commands that undo the test's changes to the cluster. They run at the end, last first, also after Ctrl-C. */
  readonly cleanup: Set<string> = new Set();
  readonly #deletion = new AbortController();
  /** Ends all commands and rejects new ones. Once the kubeconfig is gone, kubectl would use a default server. */
  readonly #signal: AbortSignal;
  readonly #shell: Shell;
  /** An interruption doesn't stop the commands of this shell. */
  readonly #steadyShell: Shell;

  constructor(target: Target, signal: AbortSignal) {
    this.target = target;
    this.#signal = AbortSignal.any([signal, this.#deletion.signal]);
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !overridingVariables.test(name)));
    env["KUBECONFIG"] = path.join(this.folder, "kubeconfig");
    env["PATH"] = `${path.join(this.folder, "bin")}${path.delimiter}${env["PATH"]}`;
    this.#shell = new Shell(this.folder, env);
    this.#steadyShell = new Shell(this.folder, env);
    this.#signal.addEventListener("abort", () => this.#shell.killAll());
  }

  async create(): Promise<void> {
    const view = ["config", "view", "--minify", "--flatten", `--context=${this.target.context}`];
    const kubeconfig = execFileSync("kubectl", view, { stdio: "pipe" });
    fs.writeFileSync(path.join(this.folder, "kubeconfig"), kubeconfig, { mode: 0o600 });
    fs.mkdirSync(path.join(this.folder, "logs"));
    writeCommand(path.join(this.folder, "bin"));
    await this.runFromPage("kubectl config set-context");
    await this.#steadyShell.run(this.#localized(commandWith("kubectl create namespace")));
    this.cleanup.add(`kubectl delete namespace ${this.name}`);
    await this.runFromPage("kubectl label namespace");
    this.#followLogs();
  }

  /** Runs the page's first command that contains the text. */
  runFromPage(text: string): Promise<string> {
    return this.run(commandWith(text));
  }

  /** Returns the standard output of a command that must succeed. */
  run(command: string, input?: string): Promise<string> {
    this.#signal.throwIfAborted();
    return this.#shell.run(this.#localized(command), input);
  }

  attempt(command: string): Promise<Result> {
    this.#signal.throwIfAborted();
    return this.#shell.attempt(this.#localized(command));
  }

  start(command: string): Job {
    this.#signal.throwIfAborted();
    return this.#shell.start(this.#localized(command));
  }

  readFile(name: string): string {
    return fs.readFileSync(path.join(this.folder, name), "utf8");
  }

  /** Repeats a check until it doesn't throw. */
  async eventually<T>(check: () => Promise<T>): Promise<T> {
    const endMs = performance.now() + waitMaxMs;
    for (;;) {
      try {
        return await check();
      } catch (error) {
        if (performance.now() > endMs) throw new Error(`Still failing after ${waitMaxMs / 1000} s: ${error}`);
      }
      await sleep(pauseMs, undefined, { signal: this.#signal });
    }
  }

  /** Saves the commands, the events and the logs of all pods. Returns their folder. */
  async saveLogs(parent: string): Promise<string> {
    await this.#steadyShell.attempt("kubectl describe pods,pvc > logs/pods.txt; kubectl events > logs/events.txt");
    const folder = path.join(parent, this.name);
    fs.cpSync(path.join(this.folder, "logs"), folder, { recursive: true });
    fs.writeFileSync(path.join(folder, "commands.txt"), this.#shell.transcript);
    return folder;
  }

  async delete(): Promise<void> {
    this.#deletion.abort();
    const errors: unknown[] = [];
    for (const command of [...this.cleanup].reverse()) {
      await this.#steadyShell.run(command).catch((error) => errors.push(error));
    }
    fs.rmSync(this.folder, { recursive: true, force: true });
    if (errors.length > 0) throw new Error(`Cannot clean up in "${this.target.context}":\n${errors.join("\n")}`);
  }

  /** Replaces the page's namespace, `tailrace`. */
  #localized(command: string): string {
    return command.replace(/(?<=namespace[ =]| -n )tailrace(?!\S)|(?<=\.)tailrace(?=\.svc)/g, this.name);
  }

  /** Kubernetes drops the log of a deleted pod, so each container's log is copied while it runs. */
  #followLogs(): void {
    const template = String.raw`{.metadata.name} {.status.containerStatuses[0].containerID}{"\n"}`;
    const watch = this.start(`while true; do kubectl get pods --watch -o jsonpath='${template}'; sleep 1; done`);
    const followed = new Set<string>();
    createInterface({ input: watch.stdout }).on("line", (line) => {
      const [pod, container] = line.split(" ");
      if (!container || followed.has(container) || this.#signal.aborted) return;
      followed.add(container);
      this.start(`kubectl logs ${pod} --all-containers --follow >> logs/${pod}.log`);
    });
  }
}
