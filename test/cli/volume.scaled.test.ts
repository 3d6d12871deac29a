/** A data folder can be the root of a volume: files that the file system or a file manager put there are ignored. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { SmallVolume } from "../durability/support/small-volume.ts";
import { runCli } from "../support/cli.ts";
import { variantsOf } from "../support/long.ts";
import { cliCommand, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";

const timeout = 120_000;
const nowhere = "http://127.0.0.1:1";
const root = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-volumes-"));
after(() => fs.rmSync(root, { recursive: true, force: true }));

const folders = [
  ...["lost+found", ".Trash-0", ".Trash-1000", ".snapshot", ".snapshots", ".zfs", "System Volume Information"],
  ...["$RECYCLE.BIN", ".Trashes", ".fseventsd", ".Spotlight-V100", "@eaDir", "#recycle"],
];
const files = [".DS_Store", "._data", ".directory", "Thumbs.db", "aquota.user", ".nfs000000000001", ".gitkeep"];

/** Root can read anything, so under root the commands run as `nobody`. */
const asNobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];
const isRoot = process.getuid?.() === 0;
const canBeNobody =
  !isRoot || spawnSync("setpriv", [...asNobody.slice(1), ...cliCommand, "--version"], { stdio: "ignore" }).status === 0;
const user = isRoot ? asNobody : [];

describe("a data folder that is the root of a volume", () => {
  test("is used by every command, though lost+found can't be read", {
    timeout,
    ...unless(canBeNobody, "only root can run the command here"),
  }, async () => {
    const data = fs.mkdtempSync(path.join(root, "volume-"));
    for (const name of folders) fs.mkdirSync(path.join(data, name));
    for (const name of files) fs.writeFileSync(path.join(data, name), "theirs");
    if (isRoot) for (const folder of [root, data]) fs.chownSync(folder, 65534, 65534);
    fs.chmodSync(path.join(data, "lost+found"), 0);
    await useFolder(data, user);
    for (const name of files) assert.equal(fs.readFileSync(path.join(data, name), "utf8"), "theirs");
    for (const name of folders) assert.ok(fs.existsSync(path.join(data, name)), name);
  });

  const ext4 = SmallVolume.mountExt4(64 << 20);
  test("may be a new ext4 file system", {
    timeout,
    ...unless(typeof ext4 !== "string", `no ext4 image can be mounted here: ${ext4}`),
  }, async () => {
    assert.ok(typeof ext4 !== "string");
    assert.deepEqual(fs.readdirSync(ext4.folder), ["lost+found"]);
    await useFolder(ext4.folder, []);
  });

  test("is rejected if it contains a user's files, which the error names", { timeout }, async () => {
    for (const stranger of ["notes.txt", ".bashrc", "lost+found.txt", "Trash"]) {
      const data = fs.mkdtempSync(path.join(root, "used-"));
      fs.mkdirSync(path.join(data, "lost+found"));
      fs.writeFileSync(path.join(data, stranger), "mine");
      const { code, stderr } = await runCli(nowhere, ["serve", "--data", data, "--listen", "127.0.0.1:0"]);
      assert.equal(code, 1);
      assert.ok(stderr.includes(stranger), stderr);
      assert.deepEqual(fs.readdirSync(data).sort(), ["lock", "lost+found", stranger].sort());
    }
  });
});

describe("other users can't read the streams", () => {
  for (const { runtime, program } of variantsOf(runtimePrograms)) {
    test(`on ${runtime}`, {
      timeout,
      ...unless(runtime !== "deno" || hasDeno, "npm did not install Deno"),
    }, async () => {
      if (runtime === "node") compileForNode();
      const parent = fs.mkdtempSync(path.join(root, "modes-"));
      const [made, volume] = [path.join(parent, "new", "data"), path.join(parent, "volume")];
      fs.mkdirSync(volume);
      fs.chmodSync(volume, 0o755);
      for (const data of [made, volume]) {
        const node = await startNode({ data, program });
        assert.equal(await node.end("SIGTERM"), 0);
      }
      const modeOf = (folder: string) => (fs.statSync(folder).mode & 0o777).toString(8);
      assert.deepEqual([made, volume].map(modeOf), ["700", "755"]);
      for (const name of ["journal", "groups"]) assert.equal(modeOf(path.join(volume, name)), "700", name);
      // An operator may widen the mode, so that a backup can run as another user.
      fs.chmodSync(made, 0o750);
      const again = await startNode({ data: made, program });
      assert.equal(await again.end("SIGTERM"), 0);
      assert.equal(modeOf(made), "750");
      if (runtime === "node") removeCompiled();
    });
  }
});

/** Starts a node on a folder, appends, stops it, and runs each command that opens the folder of a stopped node. */
async function useFolder(data: string, wrapper: readonly string[]): Promise<void> {
  for (const start of ["first", "second"]) {
    const node = await startNode({ data, wrapper });
    const appended = await fetch(`${node.url}/v1/streams/orders/records`, {
      method: "POST",
      headers: { "content-type": "text/plain" },
      body: start,
    });
    assert.equal(appended.status, 200, await appended.text());
    assert.equal(await node.end("SIGTERM"), 0);
  }
  const run = async (...args: string[]) => {
    const { code, stdout, stderr } = await runCli(nowhere, args, undefined, [...wrapper, ...cliCommand]);
    assert.deepEqual([code, stderr], [0, ""], args[0]);
    return stdout.toString();
  };
  const { whole, findings }: { whole: boolean; findings: unknown[] } = JSON.parse(await run("verify", data, "--json"));
  assert.deepEqual([whole, findings], [true, []]);
  assert.match(await run("inspect", data, "--stream", "orders"), /orders/);
  assert.match(await run("repair", data), /nothing to repair/);
}
