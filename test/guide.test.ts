/**
 * Follows the guide, and compares the output of its commands. test/browser/docs.test.ts runs its web application,
 * test/examples/offline-chat.test.ts its offline chat, test/browser/generated-clients.scaled.test.ts its generated clients,
 * test/cluster/recovery/page-commands.test.ts its cluster on several hosts,
 * and test/cluster/deploy/fly*.test.ts its Fly.io setup.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { root } from "./support/doc-pages.ts";
import type { ServerProcess } from "./support/node-process.ts";
import { host, needsLoopbackHosts } from "./support/page-shell.ts";
import { Reader } from "./support/reader.ts";
import { needsPrograms } from "./support/tools.ts";
import { until } from "./support/until.ts";
import { linkPackages } from "./support/web-app.ts";

const options = { ...needsPrograms("curl"), timeout: 180_000 };

test("these tests know every page of the guide", () => {
  assert.deepEqual(
    fs.readdirSync(path.join(root, "docs", "guide")).sort(),
    [
      "client",
      "cluster",
      "concepts",
      "document",
      "first-steps",
      "fly",
      "grpc",
      "install",
      "offline",
      "operations",
      "push",
      "security",
      "users",
      "web-app",
    ].map((name) => `${name}.md`),
  );
});

describe("a reader of the guide", () => {
  const reader = new Reader();
  const { shell } = reader;
  let running: ServerProcess;

  test("takes the first steps", options, async () => {
    running = await reader.serve("guide/first-steps.md");
    await reader.follow("guide/first-steps.md");
    assert.equal(await running.end("SIGINT"), 0);
  });

  test("writes a function and backends", options, async () => {
    running = await reader.dev("guide/client.md");
    reader.save("guide/client.md");
    await reader.follow("guide/client.md");
    assert.equal(await running.end("SIGINT"), 0);
  });

  test("pushes to a function", options, async () => {
    const page = "guide/push.md";
    running = await reader.dev(page);
    const port = await reader.replacePort("3000");
    reader.save(page);
    await reader.follow(page, "Subscribe");
    const direct = { "PUSH_SECRET=": `env PORT=${port} PUSH_SECRET=`, "npx bun": "node_modules/.bin/bun" };
    const billing = shell.start(page, "PUSH_SECRET=", direct);
    await until(() => billing.output().includes(port), billing.output.bind(billing));
    for (const chapter of ["Write the function", "Deliver later"]) await reader.follow(page, chapter);
    await until(
      () => /orders\/eu 0: billed 12\norders\/eu 1: billed 30/.test(billing.output()),
      billing.output.bind(billing),
    );
    await reader.follow(page, "Handle failures");
    await billing.end("SIGKILL");
    assert.equal(await running.end("SIGINT"), 0);
  });

  test("runs a cluster, and kills a node", options, async () => {
    running = await reader.dev("guide/cluster.md");
    await reader.follow("guide/cluster.md");
    assert.equal(await running.end("SIGINT"), 0);
  });

  test("gives users their own streams", options, async () => {
    const page = "guide/users.md";
    running = await reader.dev(page);
    await reader.follow(page);
    assert.match(shell.sh("echo garbage | tailrace append chats/7 --token-file bob.token 2>&1", [1]), /only JSON/);
    assert.match(shell.sh("tailrace quotas usage --token-file bob.token"), /^chats\/7 .* of 50.0 MB/m);
    assert.match(shell.sh("tailrace acl block jwt:backend:a_40b 2>&1"), /acl block '?jwt:backend:a@b/);
    for (const issuer of ["", " --issuer"]) shell.run(page, `tailrace keys create${issuer}`);
    for (const rule of ["'jwt:backend:*' view ", "jwt:service", "'jwt:https"])
      shell.run(page, `tailrace acl allow ${rule}`);
    delete shell.env["TAILRACE_TOKEN_FILE"];
    assert.equal(await running.end("SIGINT"), 0);
  });

  test("shares a document", options, async () => {
    const page = "guide/document.md";
    linkPackages(shell.folder, ["yjs"]);
    running = await reader.dev(page);
    reader.save(page);
    await reader.follow(page);
    assert.match(shell.sh("TOKEN=$(cat alice.token) npx bun save.ts 2>&1", [1]), /permission_denied\] Cannot save/);
    shell.sh("echo garbage | tailrace append docs/plan --token-file alice.token");
    // Yjs decodes this update, and throws while it applies it.
    const forged = 'Buffer.from("0103010044010001618401000162c401000101016300", "hex")';
    const append = `import { open } from "./document.ts"; await open(process.env.TOKEN).append(${forged})`;
    shell.sh(`TOKEN=$(cat alice.token) npx bun -e '${append}'`);
    shell.sh("tailrace keys sign bob --key web-app/keys/backend.key --allow view --streams docs/plan > bob.token");
    assert.match(
      shell.sh("TOKEN=$(cat saver.token) npx bun save.ts 2>&1"),
      /Record 2 is not.*Record 3 is not.*saved at 4/s,
    );
    assert.equal(shell.sh("TOKEN=$(cat bob.token) npx bun edit.ts ''"), "Hello, world (from offset 4)\n");
    // After the second of these updates, Yjs writes a snapshot that it can't load.
    for (const hex of ["010102000401017805486c6c6c6f00", "0101020500000101023c787900"])
      shell.sh(`TOKEN=$(cat alice.token) npx bun -e '${append.replace(/"0103\w+"/, `"${hex}"`)}'`);
    shell.sh("TOKEN=$(cat saver.token) npx bun save.ts 2>&1", [1]);
    assert.match(shell.sh("TOKEN=$(cat bob.token) npx bun edit.ts ''"), /Hello, world \(from offset 4\)/);
    delete shell.env["TAILRACE_TOKEN_FILE"];
    assert.equal(await running.end("SIGINT"), 0);
  });

  test("secures a cluster", options, async () => {
    await reader.follow("guide/security.md", "Start a secured cluster");
    running = await reader.dev("guide/security.md");
    for (const chapter of ["Call it as the administrator", "Let a backend in", "Hand out a token"]) {
      await reader.follow("guide/security.md", chapter);
    }
  });

  test("is told that a certificate needs TLS", options, () => {
    const printed = shell.sh(reader.adapted("tailrace streams ls --server http://127.0.0.1:8410 2>&1"), [1]);
    assert.match(printed, /presented no credential, because \S+client-admin\.crt needs https:\/\/ in --server/);
  });

  test("monitors it, backs it up and restores it", options, () => reader.follow("guide/operations.md"));

  test("starts the restored node", options, async () => {
    const restored = shell.spawn(`${shell.command("guide/operations.md", "tailrace serve", { ":8500": ":0" })}`);
    const url = await restored.until("it was ready", () => /Ready at (https:[^ "]+)/.exec(restored.output())?.[1]);
    assert.equal(shell.sh(`tailrace read answers/1 --server ${url}`), "hello\n");
    await restored.end("SIGTERM");
  });

  test("gives it an archive, with a folder in place of Tigris", options, async () => {
    const serve = shell.command("guide/operations.md", "tailrace serve", { ":8500": ":0" });
    const node = shell.spawn(`env TAILRACE_ARCHIVE=archive ${serve}`);
    const url = await node.until("it was ready", () => /Ready at (https:[^ "]+)/.exec(node.output())?.[1]);
    const run = (start: string) => shell.sh(`${shell.command("guide/fly.md", start)} --server ${url}`);
    shell.sh(`tailrace streams create greetings --server ${url}`);
    run("tailrace streams set");
    assert.match(run("tailrace archive status"), /\(this cluster\)/);
    await node.end("SIGTERM");
  });

  test("calls it as if it ran on Fly.io", options, async () => {
    const page = "guide/fly.md";
    assert.match(shell.run(page, "tailrace cluster members"), /^n1 .*\nn2 .*\nn3 /m);
    shell.run(page, "echo hello");
    const token = shell.command(page, "TOKEN=");
    const curl = shell.command(page, "curl -H", { "https://NAME.fly.dev": reader.adapted("http://127.0.0.1:8400") });
    assert.ok(shell.sh(`${token}; ${curl}`).includes(btoa("hello")));
    assert.equal(shell.run(page, "tailrace read"), "hello\n");
    assert.equal(await running.end("SIGINT"), 0);
    shell.sh("rm -r certs");
    shell.run(page, "tailrace certs init");
    shell.sh("cd certs && ls ca.crt server.crt server.key peer.crt peer.key");
  });

  test("secures two hosts, the first with the command that `certs init` prints", {
    ...options,
    ...needsLoopbackHosts,
  }, async () => {
    const page = "guide/security.md";
    shell.sh("rm -r certs data");
    const printed = shell.run(page, "tailrace certs init --host 10.0.0.1").replace(/\\\n */g, "");
    const first = shell.spawn(
      /tailrace serve .*/.exec(printed)?.[0].replace(/(0\.0\.0\.0|\[::\]):/g, `${host(1)}:`) ?? "",
    );
    await first.ready(`https://${host(1)}:8400`, shell.read("certs/ca.crt"));
    shell.run(page, "tailrace certs issue server fra2");
    shell.run(page, "tailrace certs issue peer fra2");
    const second = shell.spawn(`${shell.command(page, "tailrace serve --node-id fra2")} --data data2`);
    await second.ready(`https://${host(2)}:8400`, shell.read("certs/ca.crt"));
    assert.match(shell.sh(`tailrace cluster members --server https://${host(2)}:8400`), /fra1.*\n.*fra2/);
  });

  test("has run every tailrace command of these pages", { ...options, ...needsLoopbackHosts }, () => {
    const pages = ["first-steps", "concepts", "client", "push", "security", "users", "document", "fly", "operations"];
    assert.deepEqual(shell.notRun(...pages.map((name) => `guide/${name}.md`)), []);
  });
});
