/**
 * A name server on a test host, whose records can change while it runs: dnsmasq with a hosts file.
 * @module
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import type { Host } from "./host.ts";

/** Why this machine can't run a name server. Undefined if it can. */
export function whyNoNameServer(): string | undefined {
  const found = spawnSync("dnsmasq", ["--version"], { stdio: "ignore" }).status === 0;
  return found ? undefined : "there is no dnsmasq";
}

/**
 * Makes a host's processes use the name server at an address, until the returned function is called. Call it before
 * they start.
 */
export function useNameServer({ wrapper }: Host, address: string): () => void {
  // A process in a namespace sees this folder's files in place of those in /etc.
  const folder = `/etc/netns/${wrapper.at(-1)}`;
  fs.mkdirSync(folder, { recursive: true });
  fs.writeFileSync(path.join(folder, "resolv.conf"), `nameserver ${address}\n`);
  return () => fs.rmSync(folder, { recursive: true, force: true });
}

export class NameServer {
  readonly #child: ChildProcess;
  readonly #file: string;
  /** Functions that detach a host from this server. */
  readonly #forget: (() => void)[] = [];
  readonly #address: string;

  private constructor(child: ChildProcess, file: string, address: string) {
    this.#child = child;
    this.#file = file;
    this.#address = address;
  }

  /**
   * Starts the server, and resolves when it responds.
   * @param folder The folder for its hosts file.
   */
  static async start(host: Host, folder: string): Promise<NameServer> {
    const address = host.ipv6;
    if (address === undefined) throw new Error("the name server's host has no IPv6 address");
    const file = path.join(folder, "names");
    fs.writeFileSync(file, "");
    const [command = "", ...rest] = [
      ...[...host.wrapper, "dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--user=root"],
      ...["--no-resolv", "--no-hosts", `--addn-hosts=${file}`, "--local=/internal/", "--log-facility=-"],
      ...["--bind-interfaces", `--listen-address=${address}`],
    ];
    const child = spawn(command, rest, { stdio: ["ignore", "ignore", "pipe"] });
    process.once("exit", () => child.kill("SIGKILL"));
    let output = "";
    await new Promise<void>((resolve, reject) => {
      child.stderr.on("data", (chunk: Buffer) => {
        output += chunk;
        if (output.includes("started, version")) resolve();
      });
      child.once("exit", () => reject(new Error(`the name server exited: ${output}`)));
    });
    return new NameServer(child, file, address);
  }

  /** From now on a name has these addresses, and no other name has any. */
  answer(name: string, addresses: readonly string[]): void {
    this.answerAll(new Map([[name, addresses]]));
  }

  /** Like `answer`, for several names. */
  answerAll(names: ReadonlyMap<string, readonly string[]>): void {
    const lines = [...names].flatMap(([name, addresses]) => addresses.map((address) => `${address} ${name}\n`));
    fs.writeFileSync(this.#file, lines.join(""));
    // Makes dnsmasq read its file again.
    this.#child.kill("SIGHUP");
  }

  /** Makes a host use this server. Call it before anything runs there. */
  serve(host: Host): void {
    this.#forget.push(useNameServer(host, this.#address));
  }

  close(): void {
    this.#child.kill("SIGKILL");
    for (const forget of this.#forget) forget();
  }
}
