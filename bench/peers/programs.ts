/**
 * Finds the programs that the benchmark compares tailrace with, and installs them on request.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";

/** A program of another project. */
export interface Program {
  readonly name: string;
  readonly command: string;
  /** Extracts the version from the output of `--version`. */
  readonly versionIn: RegExp;
  /** The parts of its configuration that affect the results. */
  readonly settings: string;
  readonly source: Source;
}

type Source =
  | { readonly kind: "go"; readonly package: string; readonly version: string }
  | { readonly kind: "apt"; readonly package: string; readonly file: string };

/** A program on this machine. */
export interface FoundProgram {
  readonly name: string;
  readonly path: string;
  readonly version: string;
  readonly settings: string;
}

/** A missing program is undefined. */
export type FoundPrograms = Readonly<Record<"etcd" | "redis" | "jetStream", FoundProgram | undefined>>;

/** The program from PATH or from the folder of `go install`; undefined if it is in neither. */
export function find({ name, command, versionIn, settings }: Program): FoundProgram | undefined {
  const folders = [...(process.env["PATH"] ?? "").split(path.delimiter), programsFolder()];
  const file = folders.map((folder) => path.join(folder, command)).find((candidate) => fs.existsSync(candidate));
  if (file === undefined) return undefined;
  const { stdout } = spawnSync(file, ["--version"], { encoding: "utf8" });
  const [, version = "of unknown version"] = versionIn.exec(stdout) ?? [];
  return { name, path: file, version, settings };
}

/** How to install the program by hand. */
export function installHint({ source }: Program): string {
  return source.kind === "apt" ? `apt-get install ${source.package}` : `Go module ${source.package}@${source.version}`;
}

/** @throws {Error} with the failed command and its output. */
export function install(program: Program): void {
  console.error(`peers: installing ${program.name} (${installHint(program)})`);
  const { source } = program;
  if (source.kind === "apt") {
    run("apt-get", ["update", "-qq"]);
    run("apt-get", ["install", "-y", "-qq", "--no-install-recommends", source.package]);
    const link = path.join(programsFolder(), program.command);
    fs.mkdirSync(programsFolder(), { recursive: true });
    fs.rmSync(link, { force: true });
    fs.symlinkSync(source.file, link);
    return;
  }
  // `go install` rejects modules with `replace` directives, such as etcd's. So build the program as a dependency of a
  // temporary module.
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-go-"));
  try {
    run("go", ["mod", "init", "peers"], folder);
    run("go", ["get", `${source.package}@${source.version}`], folder);
    run("go", ["build", "-o", path.join(programsFolder(), program.command), source.package], folder);
  } finally {
    fs.rmSync(folder, { recursive: true });
  }
}

/** The folder of `go install`. */
function programsFolder(): string {
  const { GOBIN, GOPATH } = process.env;
  return GOBIN || path.join(GOPATH || path.join(os.homedir(), "go"), "bin");
}

function run(command: string, args: readonly string[], cwd?: string): void {
  const env = { ...process.env, DEBIAN_FRONTEND: "noninteractive" };
  const { status, stderr, error } = spawnSync(command, args, { encoding: "utf8", env, ...(cwd && { cwd }) });
  if (status === 0) return;
  throw new Error(`"${[command, ...args].join(" ")}" failed: ${error?.message ?? stderr.trim()}`);
}
