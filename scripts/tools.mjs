/**
 * The system's tools that some tests need. A test whose tool is missing is skipped, and the summary says why.
 * @module
 */
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";

/** Commands, and the Debian packages that provide them. */
const packages = {
  strace: "strace", // counts system calls and makes them fail
  ip: "iproute2", // creates the hosts of a cluster
  dnsmasq: "dnsmasq-base", // the name server for those hosts
  tmux: "tmux", // a terminal whose screen can be read
  busybox: "busybox", // the commands of Alpine Linux
  chromium: "chromium", // opens web pages that use the client
  "chromium-headless-shell": "chromium-headless-shell", // the same, faster
  "mkfs.ext4": "e2fsprogs", // makes small volumes
  "update-ca-certificates": "ca-certificates", // the root certificates of the container image
  zsh: "zsh", // runs its completion script
  fish: "fish", // runs its completion script
  curl: "curl", // runs the examples of docs/reference/ingest.md
  promtool: "prometheus", // evaluates the rules and the dashboard of deploy/observability/
};

/** Installing one of these would also start it as a service, unless the machine forbids that, as containers do. */
const services = existsSync("/usr/sbin/policy-rc.d")
  ? { nginx: "nginx", haproxy: "haproxy", "syslog-ng": "syslog-ng-mod-http", "systemd-analyze": "systemd" }
  : {};

/** Commands that are missing or outdated in Debian, and their conda-forge packages. */
const condaPackages = {
  helm: "kubernetes-helm", // renders deploy/helm/
  rclone: "rclone", // a server with the API of S3, for backups
  minio: "minio-server=2025.01.20.14.49.07", // an S3 server, for the archive
  weed: "seaweedfs=4.18", // another one
  grpcurl: "grpcurl", // calls a node by reflection
  actionlint: "actionlint", // checks .github/workflows/
};

/** Installs missing tools: Debian packages if this process runs as root, and the others if micromamba is installed. */
export function installTools() {
  installFromDebian();
  installFromConda();
}

function installFromConda() {
  const folder = join(homedir(), ".cache", "tailrace-test-tools");
  const isThere = (command) => existsSync(join(folder, "bin", command));
  if (!Object.keys(condaPackages).every(isThere) && has("micromamba")) {
    const names = Object.values(condaPackages);
    console.log(`Installing tools for some tests: ${names.join(", ")}`);
    const args = ["create", "-y", "-q", "-p", folder, "-c", "conda-forge", ...names];
    const { status, stderr } = spawnSync("micromamba", args, { encoding: "utf8", timeout: 300_000 });
    if (status !== 0) console.log(`micromamba failed: ${stderr.trim()}`);
  }
  process.env.TAILRACE_TEST_TOOLS = join(folder, "bin");
}

function installFromDebian() {
  const needed = { ...packages, ...services };
  const missing = Object.keys(needed).filter((command) => !has(command));
  if (process.platform !== "linux" || missing.length === 0 || process.getuid() !== 0 || !has("apt-get")) return;
  const names = missing.map((command) => needed[command]);
  console.log(`Installing tools for some tests: ${names.join(", ")}`);
  // Packages must not start their services.
  const env = { ...process.env, DEBIAN_FRONTEND: "noninteractive", SYSTEMD_OFFLINE: "1" };
  for (const args of [
    ["update", "-qq"],
    ["install", "-y", "-qq", "--no-install-recommends", ...names],
  ]) {
    const { status, stderr } = spawnSync("apt-get", args, { env, encoding: "utf8", timeout: 300_000 });
    if (status !== 0) console.log(`apt-get ${args[0]} failed: ${stderr.trim()}`);
  }
}

function has(command) {
  return spawnSync("sh", ["-c", `command -v ${command}`], { stdio: "ignore" }).status === 0;
}
