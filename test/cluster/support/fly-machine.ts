/**
 * A Fly.io machine as fly.toml describes it, on a test host: its command, environment, port, checks and signals.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as https from "node:https";
import * as path from "node:path";
import type { FlyFile } from "../../support/fly-file.ts";
import { cliCommand, ServerProcess } from "../../support/node-process.ts";
import type { Host } from "./host.ts";

export interface FlyMachineOptions {
  readonly fly: FlyFile;
  readonly app: string;
  readonly id: string;
  readonly region: string;
  readonly host: Host;
  /** A folder that stands in for the volume. */
  readonly volume: string;
  /** A folder with the image's `tailrace` command. */
  readonly bin: string;
  /** The app's secrets, by their names. */
  readonly secrets: ReadonlyMap<string, string>;
}

/** Installs into a folder a `tailrace` command that runs the sources, like the one in the image. */
export function writeCommand(bin: string): void {
  const words = cliCommand.map((word) => `'${word}'`).join(" ");
  fs.mkdirSync(bin, { recursive: true });
  fs.writeFileSync(path.join(bin, "tailrace"), `#!/bin/sh\nexec ${words} "$@"\n`, { mode: 0o755 });
}

export class FlyMachine {
  readonly id: string;
  readonly region: string;
  readonly volume: string;
  /** Changes when the platform migrates the machine. */
  host: Host;
  /** The URL that other machines of the same organization use. */
  readonly privateUrl: string;
  readonly #options: FlyMachineOptions;
  readonly #port: number;
  readonly #checks: readonly FlyFile[];
  #process: ServerProcess | undefined;

  constructor(options: FlyMachineOptions) {
    const { fly, host } = options;
    const [service] = fly.tables("services");
    if (service === undefined) throw new Error("fly.toml has no service");
    const port = service.number("internal_port");
    this.#checks = service.tables("http_checks");
    this.#options = options;
    this.#port = port;
    this.id = options.id;
    this.region = options.region;
    this.volume = options.volume;
    this.host = host;
    this.privateUrl = `https://${this.id}.vm.${options.app}.internal:${port}`;
  }

  get ipv6(): string {
    assert.ok(this.host.ipv6, "the machine's host has no IPv6 address");
    return this.host.ipv6;
  }

  /** The URL that the platform's proxy uses, over IPv4. */
  get url(): string {
    return `https://${this.host.ipv4}:${this.#port}`;
  }

  get isRunning(): boolean {
    return this.#process !== undefined && this.#process.ending === undefined;
  }

  /** Its output since the last start. */
  get output(): string {
    return this.#process?.output() ?? "";
  }

  /**
   * @param primaryRegion The primary region of the last deployment.
   * @param command Replaces the command of fly.toml.
   */
  start(primaryRegion: string, command = this.#options.fly.text("processes.app")): void {
    this.#process = this.#run(command, { PRIMARY_REGION: primaryRegion });
  }

  /** `fly ssh console -C`: runs a command that names the machine's paths, with the machine's variables. */
  console(command: string): ServerProcess {
    assert.ok(this.isRunning, `machine ${this.id} has no console, because it doesn't run`);
    const paths = { "/data": this.volume, "/tmp": this.temporaryFolder, "/usr/local/bin": this.#options.bin };
    const moved = new Map(Object.entries(paths));
    const own = command.replace(/(?<=[ =])\/(?:data|tmp|usr\/local\/bin)\b/g, (name) => moved.get(name) ?? name);
    return this.#run(own.replace("runuser -u tailrace -- ", ""), {});
  }

  #run(command: string, variables: Record<string, string>): ServerProcess {
    const { app, region, volume, bin } = this.#options;
    // The shell only splits the command into words: the command uses no shell syntax except quotes.
    return new ServerProcess([...this.host.wrapper, "sh", "-c", `exec ${command}`], {
      env: {
        PATH: `${bin}:${process.env["PATH"]}`,
        HOME: "/",
        ...this.#environment(),
        TAILRACE_DATA: volume,
        FLY_APP_NAME: app,
        FLY_MACHINE_ID: this.id,
        FLY_REGION: region,
        FLY_PRIVATE_IP: this.ipv6,
        ...variables,
      },
    });
  }

  /** The folder that stands in for its /tmp. */
  get temporaryFolder(): string {
    return `${this.volume}-tmp`;
  }

  /** The secrets, and the environment of fly.toml. */
  #environment(): Record<string, string> {
    const { fly, secrets } = this.#options;
    fs.mkdirSync(this.temporaryFolder, { recursive: true });
    const variables = Object.entries(fly.texts("env"));
    const moved = variables.map(([name, value]) => [name, value.replace(/^\/tmp(?=\/)/, this.temporaryFolder)]);
    return Object.fromEntries([...moved, ...secrets]);
  }

  /** Whether it currently passes all of the platform's checks. */
  async passesChecks(): Promise<boolean> {
    const answers = this.#checks.map((check) => this.#passes(check));
    return answers.length > 0 && (await Promise.all(answers)).every((passes) => passes);
  }

  #passes(check: FlyFile): Promise<boolean> {
    assert.equal(check.text("protocol"), "https");
    const timeout = 1000 * check.seconds("timeout");
    const rejectUnauthorized = check.value("tls_skip_verify") !== true;
    const options = { method: check.text("method"), timeout, rejectUnauthorized, agent: false as const };
    return new Promise((resolve) => {
      const request = https.request(`${this.url}${check.text("path")}`, options, (response) => {
        response.resume();
        resolve(response.statusCode === 200);
      });
      request.on("timeout", () => request.destroy(new Error("the health check timed out")));
      request.on("error", () => resolve(false));
      request.end();
    });
  }

  /** Stops it as the platform does. Resolves with the exit code, or with the signal that killed it. */
  async stop(): Promise<number | string> {
    const { fly } = this.#options;
    const server = this.#process;
    if (server === undefined) throw new Error(`machine ${this.id} was not started`);
    const timer = setTimeout(() => void server.end("SIGKILL"), 1000 * fly.seconds("kill_timeout"));
    // The platform uses the same signal names.
    const ending = await server.end(signalNamed(fly.text("kill_signal")));
    clearTimeout(timer);
    return ending;
  }

  /** Kills it at once, like a failing host. */
  async kill(): Promise<void> {
    await this.#process?.end("SIGKILL");
  }
}

function signalNamed(name: string): "SIGINT" | "SIGTERM" {
  if (name === "SIGINT" || name === "SIGTERM") return name;
  throw new Error(`${name} is not a signal that stops a node`);
}
