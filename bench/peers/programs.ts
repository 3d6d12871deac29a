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
  /** Extracts the version from the output of `--version`. If undefined, cargo's list of installed crates has it. */
  readonly versionIn: RegExp | undefined;
  /** The parts of its configuration that affect the results. */
  readonly settings: string;
  readonly source: Source;
}

type Source =
  | { readonly kind: "go" | "cargo"; readonly package: string; readonly version: string }
  | { readonly kind: "apt"; readonly package: string; readonly file: string };

/** A program on this machine. */
export interface FoundProgram {
  readonly name: string;
  readonly path: string;
  readonly version: string;
  readonly settings: string;
}

export type ProgramKey = "etcd" | "redis" | "jetStream" | "electric" | "ursula";

/** A missing program is undefined. */
export type FoundPrograms = Readonly<Partial<Record<ProgramKey, FoundProgram | undefined>>>;

/** The program from PATH, or from the folder of `go install` or `cargo install`; undefined if it is missing. */
export function find(program: Program): FoundProgram | undefined {
  const { name, command, settings } = program;
  const onPath = (process.env["PATH"] ?? "").split(path.delimiter);
  const folders = [...onPath, programsFolder(), path.join(cargoFolder(), "bin")];
  const file = folders.map((folder) => path.join(folder, command)).find((candidate) => fs.existsSync(candidate));
  if (file === undefined) return undefined;
  return { name, path: file, version: versionOf(program, file) ?? "of unknown version", settings };
}

function versionOf({ versionIn, source }: Program, file: string): string | undefined {
  if (versionIn) return versionIn.exec(spawnSync(file, ["--version"], { encoding: "utf8" }).stdout)?.[1];
  const crates = path.join(fs.realpathSync(file), "../../.crates.toml");
  if (!fs.existsSync(crates)) return undefined;
  return new RegExp(`^"${source.package} (\\S+)`, "m").exec(fs.readFileSync(crates, "utf8"))?.[1];
}

/** How to install the program by hand. */
export function installHint({ source }: Program): string {
  switch (source.kind) {
    case "apt":
      return `apt-get install ${source.package}`;
    case "go":
      return `Go module ${source.package}@${source.version}`;
    case "cargo":
      return `cargo install ${source.package} --version ${source.version} --locked`;
  }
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
  if (source.kind === "cargo") {
    run("cargo", ["install", source.package, "--version", source.version, "--locked", "--root", cargoFolder()]);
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

/** The root of `cargo install`. */
function cargoFolder(): string {
  const { CARGO_INSTALL_ROOT, CARGO_HOME } = process.env;
  return CARGO_INSTALL_ROOT || CARGO_HOME || path.join(os.homedir(), ".cargo");
}

function run(command: string, args: readonly string[], cwd?: string): void {
  const env = { ...process.env, DEBIAN_FRONTEND: "noninteractive" };
  const { status, stderr, error } = spawnSync(command, args, { encoding: "utf8", env, ...(cwd && { cwd }) });
  if (status === 0) return;
  throw new Error(`"${[command, ...args].join(" ")}" failed: ${error?.message ?? stderr.trim()}`);
}
