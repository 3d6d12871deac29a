/**
 * fly.toml, deploy/Dockerfile and .dockerignore agree with each other and with the code, as far as can be checked
 * without a build.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import { test } from "node:test";
import { otherFiles } from "../../src/cli/doctor/process-limits.ts";
import { logSettings } from "../../src/log/state/settings.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { flyFile } from "../support/fly-file.ts";

const read = (name: string) => fs.readFileSync(new URL(`../../${name}`, import.meta.url), "utf8");
const dockerfile = read("deploy/Dockerfile");
const lines = dockerfile.split("\n");

test("the image has the version of Bun that everything is tested with", () => {
  const { bun } = JSON.parse(read("package.json")).devDependencies;
  assert.deepEqual(dockerfile.match(/oven\/bun:\S+/g), [`oven/bun:${bun}-slim`]);
});

test("the files that the image copies exist, and are not ignored", () => {
  const copied = lines
    .filter((line) => line.startsWith("COPY ") && !line.includes("--from="))
    .flatMap((line) =>
      line
        .split(" ")
        .slice(1, -1)
        .filter((word) => !word.startsWith("--")),
    );
  assert.ok(copied.length > 3);
  const kept = read(".dockerignore")
    .split("\n")
    .filter((line) => line.startsWith("!"));
  for (const name of copied) {
    assert.ok(fs.existsSync(new URL(`../../${name}`, import.meta.url)), name);
    assert.ok(kept.includes(`!${name}`), `${name} is ignored`);
  }
});

test("the image runs a node as a non-root user, without an entrypoint", () => {
  assert.deepEqual(
    lines.filter((line) => /^(?:USER|ENTRYPOINT|CMD) /.test(line)),
    ["USER 1000:1000", "ENTRYPOINT []", 'CMD ["tailrace", "serve"]'],
  );
});

test("the platform waits longer than a node takes to stop, and mounts its volume at the data folder", () => {
  const fly = flyFile();
  assert.equal(fly.text("kill_signal"), "SIGTERM");
  assert.ok(fly.seconds("kill_timeout") > fly.seconds("env.TAILRACE_SHUTDOWN_GRACE"));
  assert.equal(fly.text("mounts.destination"), fly.text("env.TAILRACE_DATA"));
  assert.equal(fly.text("build.dockerfile"), "deploy/Dockerfile");
});

test("the app is private: its steps ask for a private address", () => {
  const steps = read("fly.toml")
    .split("\n")
    .filter((line) => /^# +fly deploy /.test(line));
  assert.ok(steps.length > 0);
  for (const step of steps) assert.match(step, / --flycast\b/);
});

test("nodes have certificates, and the platform's proxy passes TLS on to their api port, and to no other", () => {
  const fly = flyFile();
  const written = fly.text("processes.app").matchAll(/base64 -d > "\$(\w+)"/g);
  const files = [...written].map(([, name]) => fly.text(`env.${name}`));
  const named = ["TLS_CERT", "TLS_KEY", "CLIENT_CA", "PEER_CERT", "PEER_KEY", "PEER_CA"].map((name) =>
    fly.text(`env.TAILRACE_${name}`),
  );
  assert.deepEqual([...new Set(named)].sort(), files.sort());
  const [service, ...others] = fly.tables("services");
  assert.deepEqual([others.length, fly.value("http_service")], [0, undefined]);
  const port = service?.number("internal_port");
  assert.deepEqual([fly.text("env.TAILRACE_LISTEN"), fly.number("metrics.port")], [`[::]:${port}`, port]);
  assert.deepEqual(
    service?.tables("ports").map((one) => [one.number("port"), one.value("handlers")]),
    [[443, ["proxy_proto"]]],
  );
});

test("a machine that crashes is always restarted, and an upgrade begins by starting stopped machines", () => {
  const restarts = flyFile().tables("restart");
  assert.deepEqual(
    restarts.map((restart) => [restart.text("policy"), restart.value("processes")]),
    [["always", ["app"]]],
  );
  const [, upgrade = ""] = read("docs/reference/fly.md").split("\n## Upgrade\n");
  assert.match(upgrade, /^[^#]*fly status .*\n +fly machine start .*\n +tailrace cluster status\n +fly deploy /);
});

test("a machine in maintenance sleeps instead of running a node", () => {
  const [, name = "", value] = /--env (\w+)=(\w+) --strategy immediate/.exec(read("docs/reference/fly.md")) ?? [];
  const bin = temporaryFolder();
  fs.writeFileSync(`${bin}/sleep`, "#!/bin/sh\necho sleeping\n", { mode: 0o755 });
  const env = { PATH: `${bin}:/bin`, [name]: value };
  assert.equal(execFileSync("sh", ["-c", flyFile().text("processes.app")], { env, encoding: "utf8" }), "sleeping\n");
});

test("the guide's web app turns off the proxy's compression, which would hold back an answer", () => {
  const steps = read("docs/guide/fly.md").match(/^ {4}printf .* web\/fly\.toml$/gm) ?? [];
  const script = ["mkdir web", ...steps, "cat web/fly.toml"].join("\n");
  const written = execFileSync("sh", ["-ec", script], { cwd: temporaryFolder(), encoding: "utf8" });
  assert.equal(flyFile(() => written).value("http_service.http_options.compress"), false);
});

test("the platform's proxy opens no more connections than fit into a limit of 10,240 open files", () => {
  const connections = flyFile().tables("services")[0]?.number("concurrency.hard_limit") ?? Number.NaN;
  assert.ok(connections + logSettings().segmentHandles + otherFiles <= 10_240);
});

test("each command of flyctl names the app, because fly.toml has another name", () => {
  const text = read("docs/guide/fly.md") + read("docs/reference/fly.md") + read("deploy/README.md");
  const commands = text.match(/(?<=^ {4,}|`|&& |\| )fly (?:deploy|ips|machine|scale|secrets|status|volumes) [^`\n]+/gm);
  assert.ok(commands !== null && commands.length > 20);
  const isOnlyNamed = (command: string) => ["fly secrets import", "fly scale count"].includes(command);
  assert.deepEqual(
    commands.filter((command) => !isOnlyNamed(command) && !command.includes("--app NAME")),
    [],
  );
});

test("deploy/ has no symlink, which a copy of the chart would break and npm would omit", () => {
  const entries = fs.readdirSync(new URL("../../deploy", import.meta.url), { recursive: true, withFileTypes: true });
  assert.deepEqual(
    entries.filter((entry) => entry.isSymbolicLink()).map((entry) => entry.name),
    [],
  );
});
