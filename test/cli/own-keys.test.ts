/** `tailrace keys`, and `signToken` with its keys. */
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";
import { runCli } from "../support/cli.ts";
import { startNode } from "../support/node-process.ts";
import { hasDeno } from "../support/runtimes.ts";
import { until } from "../support/until.ts";
import { bundleWorker, startWorker } from "../support/workerd.ts";
import { temporaryFolder } from "./support.ts";

test("a node with the printed flags accepts a key's tokens until the key is removed", {
  timeout: 120_000,
}, async () => {
  const folder = temporaryFolder();
  const [first = "", second = "", keySet = ""] = ["1.key", "2.key", "set.json"].map((name) => path.join(folder, name));
  const keys = async (...args: string[]) => {
    const { stdout, stderr } = await runCli("", ["keys", ...args]);
    return `${stdout}${stderr}`.trim();
  };
  const create = (key: string) => keys("create", "--issuer", "shop", "--key", key, "--key-set", keySet);
  const [flags = ""] = /--jwt-keys .*/.exec(await create(first)) ?? [];
  const { kid, d } = JSON.parse(fs.readFileSync(first, "utf8"));
  assert.equal(fs.statSync(first).mode & 0o777, 0o600);
  assert.ok(!fs.readFileSync(keySet, "utf8").includes(d));
  assert.match(await create(first), /never overwritten/);
  assert.match(await keys("create", "--key", second, "--key-set", first), /not a set of public keys/);
  assert.match(await keys("rm", kid, "--key-set", keySet), /only key/);
  const ignored = path.join(folder, ".gitignore");
  fs.writeFileSync(ignored, fs.readFileSync(ignored, "utf8").replace("/*.key\n", ""));
  assert.match(await create(second), new RegExp(`keys rm ${kid}.*Check that git ignores it`, "s"));
  fs.appendFileSync(ignored, "/*.key\n");

  const node = await startNode({ data: path.join(folder, "data"), args: flags.split(" ") });
  const isKnown = async (token: string) => {
    const answer = await fetch(`${node.url}/v1/streams/s`, { headers: { authorization: `Bearer ${token}` } });
    return (await answer.text()).includes("jwt:shop:alice");
  };
  const old = await keys("sign", "alice", "--key", first, "--allow", "view", "--streams", "users/{sub}/*");
  assert.ok(await isKnown(old));
  await keys("rm", kid, "--key-set", keySet);

  const source = path.join(folder, "worker.ts");
  const client = JSON.stringify(fileURLToPath(new URL("../../src/client/index.ts", import.meta.url)));
  const signing = `signToken({ key: ${fs.readFileSync(second, "utf8")}, subject: "alice", scope: [] })`;
  fs.writeFileSync(source, `import { signToken } from ${client};\nglobalThis.signed = () => ${signing};`);
  const bundle = bundleWorker(pathToFileURL(source));
  const input = `${bundle}console.log(await signed());`;
  for (const command of ["node --input-type=module", ...(hasDeno ? ["npx deno run --ext=js -"] : [])]) {
    assert.ok(await isKnown(execSync(command, { input, encoding: "utf8" }).trim()), command);
  }
  const script = `${bundle}export default { fetch: async () => new Response(await signed()) };`;
  const worker = await startWorker({ folder, script });
  assert.ok(await isKnown(await (await fetch(worker.url)).text()));
  await worker.end("SIGKILL");
  await until(async () => !(await isKnown(old)));
  await node.end("SIGTERM");
});
