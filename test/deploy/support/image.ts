/**
 * The image of deploy/Dockerfile without Docker: its last stage runs in a folder, and containers are namespaces.
 * A few programs of this machine stand in for the base image, so tests fail if the node needs anything else from
 * Debian.
 * @module
 */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { awsIsolationWords } from "../../support/aws-environment.ts";
import { ServerProcess } from "../../support/node-process.ts";
import { root } from "./executable.ts";

export const hasNamespaces = spawnSync("unshare", ["--mount", "--pid", "--net", "--fork", "true"]).status === 0;

export interface Instruction {
  readonly name: string;
  readonly text: string;
}

/** The instructions of each stage. */
export function dockerfileStages(): Instruction[][] {
  const text = fs.readFileSync(path.join(root, "deploy/Dockerfile"), "utf8").replaceAll("\\\n", " ");
  const stages: Instruction[][] = [];
  for (const [, name = "", rest = ""] of text.matchAll(/^([A-Z]+) (.*)$/gm)) {
    if (name === "FROM") stages.push([]);
    stages.at(-1)?.push({ name, text: rest });
  }
  return stages;
}

export interface RunOptions {
  /** The folder to mount at /data. */
  readonly volume: string;
  /** Overrides the image's command. */
  readonly command?: readonly string[];
  /** Whether it has a network of its own. Otherwise the node listens on a free port of this machine's loopback. */
  readonly isIsolated?: boolean;
}

const basePrograms = ["sh", "flock", "mkdir", "chown"];
const basePath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

export class Image {
  readonly #root: string;
  readonly #env = [`PATH=${basePath}`, ...awsIsolationWords];
  readonly #containers: ServerProcess[] = [];
  #user = "0:0";
  #command: readonly string[] = [];

  /** @param executable Stands in for the result of the stage `build`, which image-build.online.long.test.ts runs. */
  constructor(folder: string, executable: string) {
    this.#root = folder;
    for (const name of ["etc", "proc", "dev", "sys"]) fs.mkdirSync(path.join(folder, name), { recursive: true });
    for (const name of ["null", "urandom"]) fs.writeFileSync(path.join(folder, "dev", name), "");
    const programs = basePrograms.map(whereIs);
    for (const program of programs) this.#copy(program, `/bin/${path.basename(program)}`);
    const libraries = execFileSync("ldd", [...programs, executable], { encoding: "utf8" }).match(/\/\S+(?= \(0x)/g);
    for (const library of new Set(libraries)) this.#copy(library, library);
    for (const instruction of dockerfileStages().at(-1) ?? []) this.#apply(instruction, executable);
  }

  /** A new volume gets the owner and mode of the image's folder, as in Docker. */
  initializeVolume(volume: string): string {
    const { uid, gid, mode } = fs.statSync(path.join(this.#root, "data"));
    fs.mkdirSync(volume, { recursive: true });
    fs.chownSync(volume, uid, gid);
    fs.chmodSync(volume, mode);
    return volume;
  }

  /** Like `docker run --read-only --cap-drop ALL`. The returned process is the parent of the container's process 1. */
  run({ volume, command = this.#command, isIsolated = false }: RunOptions): ServerProcess {
    const script = `
      root=$1 volume=$2; shift 2
      mount --bind "$root" "$root"
      mount -o remount,bind,ro "$root"
      mount -t proc proc "$root/proc"
      for name in null urandom; do mount --bind "/dev/$name" "$root/dev/$name"; done
      mount --bind "$volume" "$root/data"
      ${isIsolated ? "ip link set lo up" : ""}
      exec setpriv --no-new-privs env -i "$@"`;
    const env = [...this.#env, ...(isIsolated ? [] : ["TAILRACE_LISTEN=127.0.0.1:0"])];
    const container = new ServerProcess([
      ...["unshare", "--mount", "--pid", "--kill-child", ...(isIsolated ? ["--net"] : [])],
      ...["sh", "-ec", script, "sh", this.#root, volume, ...env, ...this.#chroot(), ...command],
    ]);
    this.#containers.push(container);
    return container;
  }

  /**
   * Kills the processes that a failed test has left. `--kill-child` can't do that, because changing the user disables
   * it.
   */
  async killContainers(): Promise<void> {
    for (const container of this.#containers.splice(0)) {
      if (container.ending === undefined) process.kill(initOf(container), "SIGKILL");
      await container.ended;
    }
  }

  #apply({ name, text }: Instruction, executable: string): void {
    if (name === "COPY") {
      const [from = "", to = ""] = text.split(" ").slice(-2);
      if (text.startsWith("--from=build ")) this.#copy(executable, to);
      else this.#copy(text.startsWith("--from=") ? from : path.join(root, from), to);
    } else if (name === "RUN") execFileSync("env", ["-i", ...this.#env, ...this.#chroot(), "sh", "-c", text]);
    else if (name === "USER") this.#user = text;
    else if (name === "ENV") this.#env.push(...text.split(/ +/));
    else if (name === "CMD") this.#command = JSON.parse(text);
    else if (name === "ENTRYPOINT") assert.equal(text, "[]");
    else assert.ok(["FROM", "VOLUME", "EXPOSE", "STOPSIGNAL"].includes(name), `the test doesn't know ${name}`);
  }

  #chroot(): string[] {
    return [whereIs("chroot"), `--userspec=${this.#user}`, "--groups=", this.#root];
  }

  #copy(from: string, to: string): void {
    const target = path.join(this.#root, to);
    fs.mkdirSync(path.dirname(target), { recursive: true });
    fs.copyFileSync(from, target);
  }
}

/** The id that process 1 of a namespace has on this machine. */
export function initOf(unshare: ServerProcess): number {
  const pid = Number(fs.readFileSync(`/proc/${unshare.pid}/task/${unshare.pid}/children`, "utf8"));
  assert.match(fs.readFileSync(`/proc/${pid}/status`, "utf8"), /^NSpid:.*\t1$/m);
  return pid;
}

/** Resolves with the URL of the node when it is ready. */
export function readyUrl(node: ServerProcess): Promise<string> {
  return node.until("it was ready", () => /Ready at (http:\/\/\S+:\d+)/.exec(node.output())?.[1]);
}

function whereIs(program: string): string {
  return execFileSync("sh", ["-c", `command -v ${program}`], { encoding: "utf8" }).trim();
}
