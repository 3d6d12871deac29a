/** `tailrace doctor` on machines with one fault each. */

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as http from "node:http";
import type * as net from "node:net";
import * as path from "node:path";
import { describe, test } from "node:test";
import type { Check, Finding } from "../../src/cli/doctor/finding.ts";
import { SmallVolume } from "../durability/support/small-volume.ts";
import { TestAuthority } from "../support/certificates.ts";
import { runCli, startCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { eventually } from "../support/eventually.ts";
import { cliCommand, startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const timeout = 120_000;
const nowhere = "http://127.0.0.1:1";
const folder = temporaryFolder();
const anyPort = ["--listen", "127.0.0.1:0"];
const inCluster = ["--peer-listen", "127.0.0.1:0"];
/** A path that can't be a data folder. Tests of other checks use it to skip the disk measurement. */
const noDisk = ["--data", "/dev/null/data"];
const isLinux = unless(process.platform === "linux", "only Linux shows limits and mounts");
const hasStrace = unless(spawnSync("strace", ["-qq", "-o", "/dev/null", "true"]).status === 0, "strace is missing");
const hasNamespaces = unless(spawnSync("unshare", ["--mount", "--net", "true"]).status === 0, "namespaces need root");
const ext4 = SmallVolume.mountExt4(48 << 20);
const tmpfs = SmallVolume.mount(8 << 20);

interface Report {
  readonly code: number | null;
  /** The findings of one check, a line each. */
  of(check: Check): string;
}

async function doctor(args: readonly string[], wrapper: readonly string[] = []): Promise<Report> {
  const program = [...wrapper, ...cliCommand];
  const { code, stdout, stderr } = await runCli(nowhere, ["doctor", "--json", ...anyPort, ...args], undefined, program);
  assert.equal(stderr, "");
  const { findings, problems }: { findings: Finding[]; problems: number } = JSON.parse(stdout.toString());
  assert.equal(problems, findings.filter(({ status }) => status === "problem").length);
  const lineOf = ({ status, message, hint }: Finding) => `${status}: ${message}. ${hint ?? ""}`;
  return {
    code,
    of: (check) =>
      findings
        .filter((finding) => finding.check === check)
        .map(lineOf)
        .join("\n"),
  };
}

/** Asserts that a check reports the same error that `serve` exits with. */
async function assertSameAsServe(check: Check, args: readonly string[]): Promise<void> {
  const served = await runCli(nowhere, ["serve", ...anyPort, ...args]);
  const report = await doctor(args);
  assert.deepEqual([served.code, report.code], [1, 1]);
  assert.equal(`${report.of(check)}.\n`, served.stderr.replace("tailrace: ", "problem: "));
}

test("a push key file is read as people save it, and no key is printed", { timeout }, async () => {
  const key = "q0Zb3l8m1nXo5a+Jc7/Vt2yHs9dKe4wRu6iPf0gLhAE=";
  const file = path.join(folder, "push.key");
  const args = [...noDisk, "--push-key", file];
  fs.writeFileSync(file, key, { mode: 0o600 });
  const valid = (await doctor(args)).of("push-key");
  assert.match(valid, /^ok: The push key has the fingerprint [\da-f]{16}\. $/);
  fs.writeFileSync(file, `\ufeff${key}\r\n\r\n`, "utf16le");
  fs.chmodSync(file, 0o644);
  const readable = `warning: Every user of this machine can read ${file}. Change its mode to 600`;
  assert.equal((await doctor(args)).of("push-key"), `${valid}\n${readable}`);
  fs.writeFileSync(file, "hunter2");
  await assertSameAsServe("push-key", args);
  assert.match((await doctor([...noDisk, "--push-key", key])).of("push-key"), /^problem: --push-key takes the path/);
});

async function withServer(listener: http.RequestListener, use: (address: string) => Promise<void>): Promise<void> {
  const server = http.createServer(listener);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  try {
    await use(`127.0.0.1:${(server.address() as net.AddressInfo).port}`);
  } finally {
    server.closeAllConnections();
    server.close();
  }
}

describe("on a volume with ext4", unless(typeof ext4 !== "string", `ext4 can't be mounted: ${ext4}`), () => {
  const volume = typeof ext4 === "string" ? "" : ext4.folder;
  const data = ["--data", path.join(volume, "new", "data")];
  const traced = (inject: string) => [
    "strace",
    "-f",
    "--seccomp-bpf",
    "-qq",
    "-o",
    "/dev/null",
    "-e",
    "trace=fdatasync",
    "-e",
    `inject=fdatasync:${inject}`,
  ];

  test("it passes, leaves nothing behind, and fails for a warning only with --strict", { timeout }, async () => {
    const { code, stdout } = await runCli(nowhere, ["doctor", ...anyPort, ...data]);
    const text = stdout.toString();
    assert.equal(code, 0, text);
    assert.match(text, /^ok +syncs +Syncs reach the device/m);
    assert.match(text, /disk-speed +A sync takes [\d.]+ ms/);
    assert.match(text, /^warning +free-space +Appends may use .*\n +Free up space on the volume/m);
    assert.match(text, /\n0 problems, \d warnings\n$/);
    assert.deepEqual(fs.readdirSync(volume), ["lost+found"]);
    assert.equal((await doctor([...data, "--strict"])).code, 1);
  });

  test("syncs that do nothing are a problem", { timeout, ...hasStrace }, async () => {
    const report = await doctor(data, traced("retval=0"));
    assert.match(report.of("syncs"), /^problem: \d+ syncs caused only \d+ device writes/);
  });

  test("slow syncs are a warning, and failed ones a problem", { timeout, ...hasStrace }, async () => {
    assert.match((await doctor(data, traced("delay_exit=15000"))).of("disk-speed"), /^warning: .*Use an SSD/);
    assert.match((await doctor(data, traced("error=EIO"))).of("data-folder"), /^problem: .*See dmesg/m);
  });

  test("a signal during the measurement leaves nothing behind", { timeout, ...hasStrace }, async () => {
    // The shell prints its pid, which the command inherits through `exec`.
    const program = [...traced("delay_exit=300000"), "sh", "-c", 'echo $$ >&2; exec "$@"', "sh", ...cliCommand];
    const run = startCli(nowhere, ["doctor", ...anyPort, ...data], program);
    const { bfree } = fs.statfsSync(volume);
    await until(() => fs.statfsSync(volume).bfree < bfree - 100);
    process.kill(Number(run.stderr()), "SIGINT");
    assert.equal((await run.ended).code, 130);
    assert.deepEqual(fs.readdirSync(volume), ["lost+found"]);
  });

  test("a mount without barriers, or a read-only one, is a problem", { timeout }, async () => {
    execFileSync("mount", ["-o", "remount,nobarrier", volume]);
    assert.match((await doctor(data)).of("file-system"), /^problem: .*Mount it without nobarrier/);
    execFileSync("mount", ["-o", "remount,ro", volume]);
    assert.match((await doctor(data)).of("data-folder"), /^problem: .*Remount it read-write/);
  });
});

test("a volume in memory is a problem", {
  timeout,
  ...unless(typeof tmpfs !== "string", `tmpfs can't be mounted: ${tmpfs}`),
}, async () => {
  const report = await doctor(["--data", typeof tmpfs === "string" ? "" : tmpfs.folder]);
  assert.equal(report.code, 1);
  assert.match(report.of("file-system"), /^problem: The volume is in memory/);
  assert.match(report.of("syncs"), /^unknown: /);
});

describe("it reports the errors of serve in the same words", () => {
  const data = ["--data", path.join(folder, "unused")];

  test("a folder with other files", { timeout }, async () => {
    fs.mkdirSync(path.join(folder, "foreign", "photos"), { recursive: true });
    await assertSameAsServe("data-folder", ["--data", path.join(folder, "foreign")]);
  });

  test("the port or folder of another node, but not those of the running node itself", { timeout }, async () => {
    const used = path.join(folder, "used");
    const node = await startNode({ data: used, args: ["--node-id", "a"] });
    const beside = await doctor(["--data", used, "--listen", `localhost:${new URL(node.url).port}`]);
    assert.match(beside.of("data-folder"), /^ok: .* of node a, which is running/);
    assert.match(beside.of("ports"), /^ok: .* is in use, as expected/);
    assert.match(beside.of("free-space"), /Appends may use/);
    assert.match(beside.of("disk-speed"), /^unknown: /);
    assert.match(beside.of("security"), /^ok: /);
    assert.match((await doctor(["--data", used, "--node-id", "b"])).of("data-folder"), /^problem: /);
    await assertSameAsServe("ports", [...noDisk, "--listen", new URL(node.url).host]);
    await node.end("SIGTERM");
    await assertSameAsServe("data-folder", ["--data", used, "--node-id", "b"]);
  });

  test("invalid limits", { timeout }, async () => {
    await assertSameAsServe("settings", [...noDisk, "--streams-max", "2000001"]);
    await assertSameAsServe("settings", [...noDisk, "--segment-max-bytes", "10"]);
  });

  test("the key of another certificate, and the certificate of another node", { timeout }, async () => {
    const authority = await TestAuthority.create(path.join(folder, "wrong"));
    const [server, peer] = [await authority.server(), await authority.peer("a")];
    await assertSameAsServe("certificates", [...noDisk, "--tls-cert", server.cert, "--tls-key", peer.key]);
    const files = ["--peer-cert", peer.cert, "--peer-key", peer.key, "--peer-ca", authority.ca];
    await assertSameAsServe("certificates", [...data, ...inCluster, ...files, "--node-id", "b"]);
  });

  test("conflicting flags", { timeout }, async () => {
    const { code, stderr } = await runCli(nowhere, ["doctor", "--seeds", "127.0.0.1:1"]);
    assert.deepEqual(
      [code, stderr],
      [2, "tailrace: --seeds is only for a node of a cluster: add --peer-listen HOST:PORT.\n"],
    );
  });
});

test("low limits of the process are found", { timeout, ...isLinux }, async () => {
  const variables = ["env", "UV_THREADPOOL_SIZE=2", "TAILRACE_APPEND_QUEUE_MAX_BYTES=100000GiB"];
  const report = await doctor(noDisk, ["prlimit", "--nofile=1024", "--fsize=1000000", ...variables]);
  assert.match(report.of("open-files"), /^problem: The process may open 1,024 .*LimitNOFILE/);
  assert.match(report.of("file-size"), /^problem: The size of a file is limited to 1.0 MB.*LimitFSIZE/);
  assert.match(report.of("threads"), /^warning: Only 2 threads/);
  assert.match(report.of("memory"), /^warning: .*lower --append-queue-max-bytes/);
});

test("an expired certificate, a world-readable key and a host name mismatch are found", { timeout }, async () => {
  const authority = await TestAuthority.create(path.join(folder, "expired"));
  const hosts = [{ type: "dns", value: "one.test" }] as const;
  const { cert, key } = authority.write("old", await authority.make({ kind: "server", name: "old", hosts }, "expired"));
  fs.chmodSync(key, 0o644);
  const flags = ["--tls-cert", cert, "--tls-key", key, "--advertise-api", "https://other.test"];
  const found = (await doctor([...noDisk, ...inCluster, ...flags])).of("certificates");
  assert.match(
    found,
    /^problem: The certificate in .* expired at .*\nwarning: .*chmod 600.*\nwarning: .*--host other.test$/,
  );
});

test("an advertised URL without TLS, and a peer certificate without --node-id are problems", { timeout }, async () => {
  const authority = await TestAuthority.create(path.join(folder, "scheme"));
  const [server, peer] = [await authority.server(), await authority.peer("a")];
  const flags = [
    ...["--tls-cert", server.cert, "--tls-key", server.key, "--advertise-api", "http://127.0.0.1:8400"],
    ...["--peer-cert", peer.cert, "--peer-key", peer.key, "--peer-ca", authority.ca],
  ];
  assert.match(
    (await doctor([...noDisk, ...inCluster, ...flags])).of("certificates"),
    /^problem: .* has no --node-id\. Add --node-id .*\nproblem: .* only TLS\. Use --advertise-api https:\/\/127.0.0.1:8400$/,
  );
});

test("an authority's certificate is found in --tls-cert, with its own key and with another", { timeout }, async () => {
  const certs = path.join(folder, "authority");
  assert.equal((await runCli(nowhere, ["certs", "init", "--out", certs])).code, 0);
  const withKey = async (key: string) =>
    (await doctor([...noDisk, "--tls-cert", `${certs}/ca.crt`, "--tls-key", `${certs}/${key}`])).of("certificates");
  for (const key of ["server.key", "ca.key"]) {
    assert.match(
      await withKey(key),
      /^problem: .* That is the certificate of an authority\. Use a certificate that it issued/,
    );
  }
});

test("a missing flock is a problem, and the hint names its package", { timeout, ...isLinux }, async () => {
  const report = await doctor(["--data", path.join(folder, "unlocked")], ["env", "PATH=/nonexistent"]);
  assert.match(report.of("data-folder"), /^problem: .* flock is missing\. Install the package util-linux/);
});

test("a key server that fails is a problem", { timeout }, async () => {
  await withServer(
    (_, answer) => answer.writeHead(500).end(),
    async (server) => {
      const flags = ["--jwt-keys", `http://${server}/keys`, "--jwt-issuers", "issuer", "--jwt-audiences", "tailrace"];
      assert.match((await doctor([...noDisk, ...flags])).of("certificates"), /^problem: The key set .* can't be used/);
    },
  );
});

describe("seeds", () => {
  const withSeeds = (seeds: string, ...more: string[]) => doctor([...noDisk, ...inCluster, "--seeds", seeds, ...more]);

  test("a peer port answers only a node with a certificate of its authority", { timeout }, async () => {
    const flagsOf = async (authority: TestAuthority, id: string) => {
      const { cert, key } = await authority.peer(id);
      return ["--node-id", id, "--peer-cert", cert, "--peer-key", key, "--peer-ca", authority.ca];
    };
    const ours = await TestAuthority.create(path.join(folder, "ours"));
    const theirs = await TestAuthority.create(path.join(folder, "theirs"));
    const node = await startNode({
      data: path.join(folder, "seed"),
      args: [...inCluster, ...(await flagsOf(ours, "a"))],
    });
    const seed = /"peerAddress":"([^"]+)"/.exec(node.output())?.[1] ?? "";
    // A seed that stalls looks unreachable.
    await eventually(async () => {
      const report: Report = await withSeeds(seed, ...(await flagsOf(ours, "b")));
      assert.match(report.of("seeds"), /^ok: /);
      assert.match(report.of("certificates"), /^ok: /);
      assert.match(report.of("clock"), /^ok: .*which matches the seeds/);
    });
    assert.match((await withSeeds(seed, ...(await flagsOf(theirs, "b")))).of("seeds"), /^warning: Cannot reach/);
    const both = await withSeeds(`${seed},${new URL(node.url).host}`);
    assert.match(both.of("seeds"), /^warning: .*\nwarning: .*status 200.*not its --listen port/);
    await node.end("SIGTERM");
    assert.match((await withSeeds(seed)).of("seeds"), /^unknown: Nothing listens/);
  });

  for (const { aheadS, says } of [
    { aheadS: 600, says: /^problem: The clock of \S+ is (9|10) min ahead of this machine's clock/ },
    { aheadS: -30, says: /^warning: The clock of \S+ is \d+ s behind this machine's clock/ },
  ]) {
    test(`a clock that differs by ${aheadS} s is found`, { timeout }, async () => {
      await withServer(
        (_, answer) => answer.writeHead(404, { date: new Date(Date.now() + 1000 * aheadS).toUTCString() }).end(),
        async (seed) => assert.match((await withSeeds(seed)).of("clock"), says),
      );
    });
  }

  test("a seed that never answers is a warning", { timeout }, async () => {
    await withServer(
      () => {},
      async (seed) => assert.match((await withSeeds(seed)).of("seeds"), /^warning: .*no answer within 3 s/),
    );
  });

  test("without a network, names don't resolve; and open ports are reported", {
    timeout,
    ...hasNamespaces,
  }, async () => {
    const isolated = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"];
    const open = [...noDisk, "--listen", "0.0.0.0:8400", "--peer-listen", "0.0.0.0:8400"];
    const report = await doctor([...open, "--seeds", "missing.test."], isolated);
    assert.match(report.of("seeds"), /^problem: Cannot resolve the seed missing.test.:8400/);
    assert.match(report.of("ports"), /^ok: .*\nproblem: .*the port is in use/);
    assert.match(report.of("security"), /^warning: Clients connect without TLS/);
    const oneOfTwo = await doctor([...open, "--seeds", "missing.test.,localhost"], isolated);
    assert.match(oneOfTwo.of("seeds"), /^warning: Cannot resolve .*\nunknown: Nothing listens at localhost:8400 \(/);
  });
});

test("a misspelled variable causes a warning in doctor and in the node's log, but Kubernetes service variables don't", {
  timeout,
}, async () => {
  const variables = [
    "env",
    "TAILRACE_RETENSION_AGE=3d",
    "TAILRACE_PORT_8400_TCP=x",
    "TAILRACE_PEERS_SERVICE_HOST=x",
    "TAILRACE_RETENTION_AGE=3d",
  ];
  assert.match(
    (await doctor(noDisk, variables)).of("settings"),
    /^warning: The variable TAILRACE_RETENSION_AGE has no effect[^\n]*$/,
  );
  const node = await startNode({ data: path.join(folder, "misspelled"), wrapper: variables });
  await node.end("SIGTERM");
  assert.deepEqual(node.output().match(/The variable \w+/g), ["The variable TAILRACE_RETENSION_AGE"]);
});

test("a link to a volume that isn't mounted, and a peer certificate of another authority are found", {
  timeout,
}, async () => {
  const link = path.join(folder, "link");
  fs.symlinkSync(path.join(folder, "gone", "data"), link);
  const [ours, other] = [
    await TestAuthority.create(path.join(folder, "first")),
    await TestAuthority.create(path.join(folder, "second")),
  ];
  const { cert, key } = await other.peer("a");
  const report = await doctor([
    "--data",
    link,
    ...inCluster,
    "--node-id",
    "a",
    "--peer-cert",
    cert,
    "--peer-key",
    key,
    "--peer-ca",
    ours.ca,
  ]);
  assert.match(report.of("data-folder"), /^problem: .* which doesn't exist/);
  assert.match(report.of("certificates"), /^warning: No authority in /);
});
