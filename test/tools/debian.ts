/**
 * The system's programs that some tests need.
 * @module
 */
import * as fs from "node:fs";
import { firefoxCommand, toolPath } from "../support/tools.ts";
import { runInstaller } from "./download.ts";

/** Commands, and the Debian packages that provide them. */
const packages = {
  strace: "strace", // counts system calls and makes them fail
  ip: "iproute2", // creates the hosts of a cluster
  dnsmasq: "dnsmasq-base", // the name server for those hosts
  tmux: "tmux", // a terminal whose screen can be read
  busybox: "busybox", // the commands of Alpine Linux
  chromium: "chromium", // opens web pages that use the client
  "chromium-headless-shell": "chromium-headless-shell", // the same, faster
  [firefoxCommand]: "firefox-esr", // a second browser
  WebKitWebDriver: "webkit2gtk-driver", // a third, with Safari's engine
  "xvfb-run": "xvfb", // a display for WebKit
  xauth: "xauth", // xvfb-run needs it
  "mkfs.ext4": "e2fsprogs", // makes small volumes
  "update-ca-certificates": "ca-certificates", // the root certificates of the container image
  zsh: "zsh", // runs its completion script
  fish: "fish", // runs its completion script
  curl: "curl", // runs the examples of deploy/shippers/README.md
  openssl: "openssl", // checks certificates
  promtool: "prometheus", // evaluates the rules and the dashboard of deploy/observability/
};

/** Installing one of these would also start it as a service, unless the machine forbids that, as containers do. */
const services = {
  nginx: "nginx",
  haproxy: "haproxy",
  initdb: "postgresql",
  "syslog-ng": "syslog-ng-mod-http",
  "systemd-analyze": "systemd",
};

export function missingPackages(): Record<"programs" | "services", string[]> {
  const missing = (table: Record<string, string>) =>
    Object.entries(table).flatMap(([command, name]) =>
      toolPath(command) || fs.existsSync(`/usr/sbin/${command}`) ? [] : [name],
    );
  return { programs: missing(packages), services: missing(services) };
}

/** @throws {Error} with the output of apt-get, after it has installed the packages that it could. */
export function installPackages(names: readonly string[]): Promise<void> {
  // Other distributions lack some of these names. There, the packages are installed one at a time.
  const script = `
    export DEBIAN_FRONTEND=noninteractive SYSTEMD_OFFLINE=1
    apt-get update -qq || true
    add() { apt-get install -y -qq --no-install-recommends "$@" > /dev/null; }
    add ${names.join(" ")} || for name in ${names.join(" ")}; do add "$name" || status=1; done
    exit "\${status:-0}"`;
  return runInstaller({ what: "some of the system's packages", script, cwd: "/" });
}
