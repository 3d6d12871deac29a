/** Completion, typed into the real shells. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { shellWord } from "../../src/base/shell-word.ts";
import { Credentials, type SecuredNode, startSecuredNode } from "../protocols/support/secured-node.ts";
import { runCli } from "../support/cli.ts";
import { cliCommand } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { toolPath } from "../support/tools.ts";
import { until } from "../support/until.ts";
import { inTerminal, temporaryFolder, withTerminal } from "./support.ts";

const timeout = 240_000;
const folder = temporaryFolder();
const ran = path.join(folder, "ran");
let node: SecuredNode;
before(async () => {
  const known = await Credentials.create(folder);
  const rules = [{ subject: "cert:ana", allow: ["read" as const], streams: ["orders/eu"] }];
  node = await startSecuredNode(known, { roles: new Map(), rules });
  for (const name of ["orders/eu", "orders/secret"]) await node.streams.create(name, {});
  const { ca, cert, key } = (await known.certificate("ana")).tls;
  for (const [name, pem] of Object.entries({ ca, cert, key }))
    fs.writeFileSync(path.join(folder, `my ${name}`), String(pem));
  fs.writeFileSync(path.join(folder, "unique.log"), "");
  // This wrapper passes completion requests to the real command. It records other command lines without running them.
  const program = `#!/bin/sh
case "$1" in __complete | completion) exec ${cliCommand.map(shellWord).join(" ")} "$@" ;; esac
echo "$@" >> ${shellWord(ran)}
`;
  fs.writeFileSync(path.join(folder, "tailrace"), program, { mode: 0o755 });
});
after(() => node.close());

const shells = {
  bash: { flags: ["--norc"], setup: 'eval "$(tailrace completion bash)"' },
  zsh: { flags: ["-f"], setup: "bindkey -e; autoload -U compinit; compinit -u -D; source <(tailrace completion zsh)" },
  fish: { flags: ["--no-config"], setup: "set fish_autosuggestion_enabled 0; tailrace completion fish | source" },
};

for (const [name, { flags, setup }] of Object.entries(shells)) {
  const options = { timeout, ...withTerminal(), ...unless(toolPath(name) !== undefined, `${name} is not installed`) };
  test(
    `${name} completes commands, flags, choices, files, and streams, using the credentials on the line`,
    options,
    async () => {
      const shell = inTerminal([name, ...flags, "-i"], { HOME: folder, PATH: `${folder}:${process.env["PATH"]}` });
      const entered = async (keys: string) => {
        fs.writeFileSync(ran, "");
        shell.type(`${keys}\n`);
        await until(() => fs.readFileSync(ran, "utf8").endsWith("\n"), shell.screen);
        return fs.readFileSync(ran, "utf8").trim();
      };
      await entered(`cd; ${setup}; tailrace ready`);
      assert.equal(await entered("tailrace streams desc\t--js\t"), "streams describe --json");
      assert.equal(await entered("tailrace read a --consistency=li\t"), "read a --consistency=linearizable");
      assert.equal(await entered("tailrace append a uniq\t"), "append a unique.log");
      const caller = `--ca 'my ca' --key="$HOME/my key" --cert ~/my\\ cert`;
      const server = ` --server ${node.url}`;
      // Ctrl-B goes back. Fish doesn't show the text after the cursor.
      const rest = name === "fish" ? `${server} ord` : ` ord${server}${"\u0002".repeat(server.length)}`;
      // Retry, because on a busy machine the node may miss the one-second timeout.
      await until(async () => (await entered(`tailrace read ${caller}${rest}\t`)).includes(" orders/eu"), shell.screen);
      shell.type("exit\n");
      await shell.ended;
    },
  );
}

test("a node that hangs or is down gives no names and no error", { timeout }, async () => {
  const silent = net.createServer((socket) => socket.on("error", () => {}).resume());
  await new Promise<void>((resolve) => silent.listen(0, "127.0.0.1", resolve));
  const url = `http://127.0.0.1:${(silent.address() as net.AddressInfo).port}`;
  const nothing = { code: 0, stdout: Buffer.from("words\n"), stderr: "" };
  assert.deepEqual(await runCli(url, ["__complete", "tailrace tail a "]), nothing);
  silent.close();
  assert.deepEqual(await runCli(url, ["__complete", "tailrace tail a "]), nothing);
});
