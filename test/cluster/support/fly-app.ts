/**
 * A Fly.io app as fly.toml describes it: machines in network namespaces, the private name server, the secrets, and the
 * operations of flyctl. Commands run as the administrator on another host of the private network.
 * @module
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { type CommandClient, withClient } from "../../../src/cli/common/connection.ts";
import { useCredentials } from "../../../src/cli/common/credentials.ts";
import { pause } from "../../../src/client/common/retry.ts";
import type { GetServersResponse } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { Consistency } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { type CliRun, startCli } from "../../support/cli.ts";
import { type FlyFile, flyFile } from "../../support/fly-file.ts";
import { cliCommand } from "../../support/node-process.ts";
import { runtimeCommand } from "../../support/runtime.ts";
import { until } from "../../support/until.ts";
import { FlyMachine, writeCommand } from "./fly-machine.ts";
import type { WriterOptions, Written } from "./fly-writer.ts";
import type { Host, Hosts } from "./host.ts";
import { between } from "./host.ts";
import { makeHosts } from "./hosts.ts";
import { NameServer } from "./name-server.ts";

export const appName = "tailrace-test";
/** Each machine and each migration needs one host. */
const hostsMax = 10;
/** Characters of each machine's output that are printed when a test fails. */
const shownMax = 4000;
/** Each try costs a process or a TLS handshake, which takes CPU time from the nodes. */
const repeatAfterMs = 250;

export interface FlyAppOptions {
  /** Round trip between two regions. Default: no delays. The test and the commands have no delay to any machine. */
  readonly roundTripMs?: (one: string, other: string) => number;
}

interface Network {
  readonly hosts: Hosts;
  readonly names: NameServer;
  readonly operator: Host;
  readonly freeHosts: Host[];
}

export class FlyApp {
  readonly machines: FlyMachine[] = [];
  /** The folder with the files from `tailrace certs init`. */
  readonly certs: string;
  readonly secrets: Map<string, string>;
  /** The configuration of the machines that are added from now on. */
  fly: FlyFile = flyFile();
  readonly #folder: string;
  readonly #network: Network;
  readonly #options: FlyAppOptions;
  readonly #commands: CliRun[] = [];
  #primaryRegion = this.fly.text("primary_region");

  private constructor(folder: string, network: Network, options: FlyAppOptions) {
    this.#folder = folder;
    this.#network = network;
    this.#options = options;
    this.certs = path.join(folder, "certs");
    writeCommand(path.join(folder, "bin"));
    this.secrets = makeSecrets(
      folder,
      network.freeHosts.map(({ ipv4 }) => ipv4),
    );
    useCredentials(this.#administrator());
  }

  /** Creates an app with its secrets, but no machines yet. */
  static async create(options: FlyAppOptions = {}): Promise<FlyApp> {
    const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-fly-"));
    const hosts = await makeHosts({ switched: options.roundTripMs !== undefined });
    const names = await NameServer.start(await hosts.add("dns"), folder);
    const operator = await hosts.add("operator");
    const freeHosts: Host[] = [];
    for (let i = 0; i < hostsMax; i++) freeHosts.push(await hosts.add(`h${i}`));
    for (const host of [operator, ...freeHosts]) names.serve(host);
    return new FlyApp(folder, { hosts, names, operator, freeHosts }, options);
  }

  get hosts(): Hosts {
    return this.#network.hosts;
  }

  machine(id: string): FlyMachine {
    const found = this.machines.find((machine) => machine.id === id);
    assert.ok(found, id);
    return found;
  }

  /** `fly scale count`: starts machines with empty volumes, all at once, and doesn't wait for their checks. */
  async add(ids: readonly string[], region = this.#primaryRegion): Promise<void> {
    for (const id of ids) await this.create(id, region);
    for (const id of ids) this.#start(this.machine(id));
  }

  /** Adds a machine, and doesn't start it. @param source A folder that its volume is a copy of. */
  async create(id: string, region: string, source?: string): Promise<FlyMachine> {
    const [volume, bin] = [path.join(this.#folder, id), path.join(this.#folder, "bin")];
    if (source !== undefined) fs.cpSync(source, volume, { recursive: true });
    const { secrets } = this;
    const host = await this.#takeHost(region);
    this.machines.push(new FlyMachine({ fly: this.fly, app: appName, id, region, host, volume, bin, secrets }));
    return this.machine(id);
  }

  /** `fly deploy --strategy immediate`: restarts all machines at once, and doesn't wait for their checks. */
  async deployAtOnce(primaryRegion: string): Promise<void> {
    this.#primaryRegion = primaryRegion;
    await Promise.all(this.machines.filter(({ isRunning }) => isRunning).map((machine) => machine.stop()));
    for (const machine of this.machines) this.#start(machine);
  }

  /** `fly deploy`: restarts one machine after the other, each when the previous one passes its checks. */
  async deploy(primaryRegion = this.#primaryRegion): Promise<void> {
    assert.deepEqual([this.fly.text("deploy.strategy"), this.fly.number("deploy.max_unavailable")], ["rolling", 1]);
    this.#primaryRegion = primaryRegion;
    for (const machine of this.machines) {
      await this.#stop(machine);
      this.#start(machine);
      await this.until(() => machine.passesChecks());
    }
  }

  /** The platform moves a machine with its volume to another host, where it has another address. */
  async migrate(id: string): Promise<void> {
    const machine = this.machine(id);
    await this.#stop(machine);
    machine.host = await this.#takeHost(machine.region);
    this.#start(machine);
  }

  /** `fly machine stop` and `fly machine destroy`. */
  async destroy(id: string): Promise<void> {
    await this.#stop(this.machine(id));
    await this.lose(id);
  }

  /** The machine's host fails permanently. */
  async lose(id: string): Promise<void> {
    const machine = this.machine(id);
    await machine.kill();
    this.machines.splice(this.machines.indexOf(machine), 1);
    this.#publish();
  }

  async allPass(): Promise<void> {
    await this.until(async () => (await Promise.all(this.machines.map((one) => one.passesChecks()))).every(Boolean));
  }

  /** Prints the machines' output if the condition doesn't become true. */
  async until(holds: () => boolean | Promise<boolean>, last = () => ""): Promise<void> {
    const outputs = () => this.machines.map(({ id, output }) => `---- ${id}\n${output.slice(-shownMax)}`);
    const holdsOrPause = async () => (await holds()) || pause(repeatAfterMs).then(() => false);
    await until(holdsOrPause, () => [String(holds), last(), ...outputs()].join("\n"));
  }

  /** Starts `fly-writer.ts`. */
  startWriter(starts: WriterOptions["starts"]): CliRun {
    const options: WriterOptions = { files: this.#administrator(), starts };
    return this.#startProgram(runtimeCommand("./fly-writer", import.meta.url), [JSON.stringify(options)]);
  }

  /**
   * Retries `tailrace ARGS` until it succeeds, because it may fail while a node catches up. Resolves with its output.
   */
  async run(args: readonly string[], expected = /^/, input = ""): Promise<string> {
    const flags = Object.entries(this.#administrator()).flatMap(([name, file]) => [`--${name}`, file]);
    let output = "";
    const succeeds = async () => {
      const command = this.#startProgram(cliCommand, [...args, ...flags]);
      if (input !== "") await command.write(Buffer.from(input));
      command.closeInput();
      const { code, stdout, stderr } = await command.ended;
      output = `${stdout}${stderr}`;
      return code === 0 && expected.test(output);
    };
    await this.until(succeeds, () => `tailrace ${args.join(" ")}: ${output}`);
    return output;
  }

  /** Calls one machine as the administrator. */
  ask<T>(id: string, question: (client: CommandClient) => Promise<T>): Promise<T> {
    return withClient(this.machine(id).url, question);
  }

  serversAt(id: string): Promise<GetServersResponse> {
    return this.ask(id, ({ cluster }) => cluster.getServers({}));
  }

  /** Resolves when these are the voters. */
  async hasVoters(ids: readonly string[]): Promise<void> {
    const [first = ""] = ids;
    await this.until(async () => String((await this.serversAt(first)).cluster?.voters) === String(ids));
  }

  /** Resolves when `cluster status` shows that the node leads and holds no stream. */
  async isDrained(id: string): Promise<void> {
    await this.run(["cluster", "status"], new RegExp(`^${id} .* 0 +0 +\\S+$`, "m"));
  }

  async close(): Promise<void> {
    for (const command of this.#commands) command.kill("SIGKILL");
    await Promise.all(this.machines.map((machine) => machine.kill()));
    this.#network.names.close();
    await this.hosts.close();
    fs.rmSync(this.#folder, { recursive: true, force: true });
  }

  /** Runs a command in the private network, against `NAME.internal`. */
  #startProgram(program: readonly string[], args: readonly string[]): CliRun {
    const command = startCli(`https://${appName}.internal:8400`, args, [...this.#network.operator.wrapper, ...program]);
    this.#commands.push(command);
    return command;
  }

  #administrator(): { ca: string; cert: string; key: string } {
    const file = (name: string) => path.join(this.certs, name);
    return { ca: file("ca.crt"), cert: file("client-admin.crt"), key: file("client-admin.key") };
  }

  async #takeHost(region: string): Promise<Host> {
    const host = this.#network.freeHosts.shift();
    assert.ok(host, `an app of a test has ${hostsMax} hosts`);
    const { roundTripMs } = this.#options;
    if (roundTripMs === undefined) return host;
    for (const other of this.machines.filter((machine) => machine.region !== region)) {
      const quality = { delayMs: roundTripMs(region, other.region) / 2, jitterMs: 0, loss: 0 };
      await this.hosts.setNetwork(quality, between([host.name], [other.host.name]));
    }
    return host;
  }

  #start(machine: FlyMachine): void {
    machine.start(this.#primaryRegion);
    this.#publish();
  }

  /** Stops a machine. The name server keeps listing it until it has stopped. */
  async #stop(machine: FlyMachine): Promise<void> {
    assert.equal(await machine.stop(), 0, machine.output);
    this.#publish();
  }

  /** The private name server lists all running machines, whether or not they pass their checks. */
  #publish(): void {
    const running = this.machines.filter(({ isRunning }) => isRunning);
    const names = new Map(running.map(({ id, ipv6 }) => [`${id}.vm.${appName}.internal`, [ipv6]]));
    names.set(
      `${appName}.internal`,
      running.map(({ ipv6 }) => ipv6),
    );
    this.#network.names.answerAll(names);
  }
}

/**
 * Runs the steps of fly.toml that create certificates and store them as secrets.
 * @param addresses The addresses at which the test calls the nodes.
 */
function makeSecrets(folder: string, addresses: readonly string[]): Map<string, string> {
  const steps = fs
    .readFileSync(new URL("../../../fly.toml", import.meta.url), "utf8")
    .split("\n")
    .flatMap((line) => (/^# {3}/.test(line) ? [line.slice(1).replaceAll("NAME.", `${appName}.`)] : []));
  const init = steps.find((line) => line.includes("tailrace certs init"));
  const begin = steps.findIndex((line) => /^ *for /.test(line));
  const end = steps.findIndex((line) => /^ *done/.test(line));
  const script = [
    'fly() { test "$1 $2 $3" = "secrets import --stage" && cat; }',
    `${init} ${addresses.map((address) => `--host ${address}`).join(" ")} >&2`,
    ...steps.slice(begin, end + 1),
  ];
  const env = { ...process.env, PATH: `${path.join(folder, "bin")}:${process.env["PATH"]}` };
  const { status, stdout, stderr } = spawnSync("sh", ["-ec", script.join("\n")], {
    cwd: folder,
    env,
    encoding: "utf8",
  });
  assert.equal(status, 0, stderr);
  return new Map([...stdout.matchAll(/^(\w+)=(.+)$/gm)].map(([, name = "", value = ""]) => [name, value]));
}

/** Streams with a writer each. In a cluster of three, every voter then leads one. */
const loadedStreams = ["load/a", "load/b", "load/c"];

/**
 * Runs `change` while a client appends numbers through `NAME.internal`. No append may fail, and every machine must have
 * each number once.
 */
export async function underLoad(app: FlyApp, change: () => Promise<void>): Promise<void> {
  const asked = app.machines[0]?.id ?? "";
  const starts: Record<string, number> = {};
  for (const stream of loadedStreams) {
    await app.ask(asked, ({ streams }) => streams.createStream({ name: stream }));
    starts[stream] = (await valuesAt(app, asked, stream)).length;
  }
  const writer = app.startWriter(starts);
  try {
    await app.until(() => writer.stdoutBytes() > 0, writer.stderr);
    await change();
  } finally {
    writer.closeInput();
  }
  const { code, stdout, stderr } = await writer.ended;
  assert.equal(code, 0, stderr);
  const { ends, slowestMs }: Written = JSON.parse(stdout.toString().trim().split("\n").at(-1) ?? "");
  let appends = 0;
  for (const [stream, end] of Object.entries(ends)) {
    const expected = Array.from({ length: end }, (_, number) => String(number));
    for (const { id } of app.machines)
      assert.deepEqual(await valuesAt(app, id, stream), expected, `${stream} at ${id}`);
    appends += end - (starts[stream] ?? 0);
  }
  console.log(`${appends} appends meanwhile; the slowest took ${slowestMs.toFixed(0)} ms`);
}

const latest = { consistency: Consistency.LINEARIZABLE };

async function valuesAt(app: FlyApp, id: string, stream: string): Promise<string[]> {
  return await app.ask(id, async ({ log }) => {
    const values: string[] = [];
    for (;;) {
      const start = { at: { case: "offset", value: BigInt(values.length) } } as const;
      const { batches, nextOffset, highWatermark } = await log.read({ stream, start, ...latest });
      for (const { records } of batches) values.push(...records.map(({ value }) => Buffer.from(value).toString()));
      if (nextOffset === highWatermark) return values;
    }
  });
}
