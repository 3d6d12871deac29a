/** `npm run test:kubernetes` touches only the cluster that its caller names. A script plays kubectl and Helm. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { temporaryFolder } from "../../support/data-folder.ts";
import { root } from "../../support/doc-pages.ts";
import { ServerProcess } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";

const timeout = 120_000;

/** @param cases Branches of a shell's `case` over the arguments of kubectl and Helm. Other calls succeed. */
function start(args: readonly string[], cases = "") {
  const folder = temporaryFolder();
  const file = (name: string) => path.join(folder, name);
  const script = `#!/bin/sh
    printf '%s\\n' "$(cat "$KUBECONFIG")$HELM_KUBECONTEXT$HELM_NAMESPACE: $*" >> '${file("calls")}'
    case "$*" in ${cases} "config view"*) echo copy ;; esac`;
  for (const name of ["kubectl", "helm"]) fs.writeFileSync(file(name), script, { mode: 0o755 });
  fs.writeFileSync(file("kubeconfig"), "original");
  fs.writeFileSync(file("calls"), "");
  fs.mkdirSync(file("tmp"));
  const env = {
    ...process.env,
    PATH: `${folder}:${process.env["PATH"]}`,
    TMPDIR: file("tmp"),
    KUBECONFIG: file("kubeconfig"),
    HELM_KUBECONTEXT: "production",
    HELM_NAMESPACE: "shop",
  };
  const main = [process.execPath, path.join(root, "test/deploy/kubernetes/main.ts")];
  const run = new ServerProcess([...main, "--image", "tailrace:1", "--logs", file("logs"), ...args], { env });
  return { run, file, calls: () => fs.readFileSync(file("calls"), "utf8").split("\n").slice(0, -1) };
}

test("nothing is called without a context, with an empty one, or with an unknown scenario", { timeout }, async () => {
  for (const args of [[], ["--context", ""], ["--context", "trial", "rolout"]]) {
    const { run, calls } = start(args);
    assert.deepEqual([await run.ended, calls()], [1, []]);
    assert.match(run.output(), /^error: .*(--context|rolout)/);
  }
});

test("an unknown context doesn't fall back to the current one", { timeout }, async () => {
  const { run, calls } = start(["--context", "trial", "scale"], '"config view"*) exit 1 ;;');
  assert.deepEqual([await run.ended, calls().length], [1, 1]);
});

test("a namespace that the run didn't create is not deleted", { timeout }, async () => {
  const { run, calls } = start(["--context", "trial", "scale"], '"create namespace"*) exit 1 ;;');
  assert.equal(await run.ended, 1);
  assert.match(calls().at(-1) ?? "", /create namespace/);
});

for (const ending of ["a failure", "Ctrl-C"]) {
  test(`a run uses a copy of the context, and after ${ending} leaves only logs`, { timeout }, async () => {
    const install = ending === "Ctrl-C" ? "sleep 600" : "exit 1";
    const { run, file, calls } = start(["--context", "trial", "scale"], `install*) ${install} ;;`);
    await until(
      () => calls().some((call) => call.includes(": install tailrace")),
      () => run.output(),
    );
    if (ending === "Ctrl-C") await run.end("SIGINT");
    assert.equal(await run.ended, 1);

    const [name = ""] = fs.readdirSync(file("logs"));
    const [first = "", ...later] = calls();
    assert.match(name, /^tailrace-test-\w{8}$/);
    assert.match(first, /^original.*: config view --minify --flatten --context=trial$/);
    assert.deepEqual(
      later.filter((call) => !call.startsWith("copy: ")),
      [],
    );
    assert.deepEqual(
      [later[0], later[1], later.at(-1)],
      [
        `copy: config set-context --current --namespace ${name}`,
        `copy: create namespace ${name}`,
        `copy: delete namespace ${name}`,
      ],
    );
    assert.match(fs.readFileSync(file(`logs/${name}/commands.txt`), "utf8"), /\$ helm install/);
    assert.doesNotMatch(String(fs.readdirSync(file("tmp"))), /tailrace-kubernetes/);
    assert.match(run.output(), /\n0 passed, \d+ failed\n$/);
  });
}
