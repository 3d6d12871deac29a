/** The guide's programs for connect-go and connect-web, built by its commands, while responses are lost and their node is killed. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http from "node:http";
import * as path from "node:path";
import { type TestContext, test } from "node:test";
import { connect, text } from "../../src/client/index.ts";
import { goVariables, needsGo } from "../examples/support/go-program.ts";
import { read, root } from "../support/doc-pages.ts";
import { listen } from "../support/faulty-link.ts";
import { longTest } from "../support/long.ts";
import { PageShell } from "../support/page-shell.ts";
import { RestartedNode } from "../support/restarted-node.ts";
import { until } from "../support/until.ts";
import { bundlePage, linkPackages } from "../support/web-app.ts";
import { ifChromium, startPages } from "./support/pages.ts";

const page = "guide/grpc.md";
const timeout = 300_000;

longTest("the program in Go appends once and reads without a gap", { timeout, ...needsGo }, async (t) => {
  const { shell, assertOnce } = await prepare(t);
  Object.assign(shell.env, goVariables, { GOPROXY: `file://${goVariables.GOMODCACHE}/cache/download`, GOSUMDB: "off" });
  for (const command of ["go mod init", "go get -tool", "go get connect", "buf generate"]) shell.run(page, command);
  // A signal wouldn't reach the program below `go run`.
  shell.run(page, "go run", { run: "build" });
  const program = shell.spawn("./app 2>errors");
  await assertOnce(["hello", "from Go"], () => program.output().split("\n").slice(0, -1));
  assert.equal(await program.ended, 0);

  const rejected = shell.spawn("./app");
  assert.equal(await rejected.ended, 1);
  assert.match(rejected.output(), /failed_precondition.*closed/);
});

test("the page appends once and reads without a gap", { timeout, ...ifChromium }, async (t) => {
  const { shell, assertOnce } = await prepare(t);
  const packages = shell.command(page, "npm install").split(" ").slice(2);
  for (const name of packages)
    fs.mkdirSync(path.join(shell.folder, "node_modules", path.dirname(name)), { recursive: true });
  linkPackages(shell.folder, [...packages, ".bin"]);
  shell.run(page, "npx buf generate");
  shell.sh("tsc --noEmit --strict --skipLibCheck --target es2022 --module preserve page.ts");
  const pages = await startPages({ script: "" });
  t.after(() => pages.close());
  const tab = await pages.open();
  const [lines, errors]: [string[], string[]] = [[], []];
  tab.on("console", (message) => void (message.type() === "log" && lines.push(message.text())));
  tab.on("pageerror", (error) => void errors.push(error.message));
  pages.script = bundlePage(shell.folder, shell.read("page.ts"));
  await tab.goto(pages.origin.replace("app.example", "127.0.0.1"));
  await assertOnce(["hello", "from a browser"], () => lines);

  await tab.reload();
  await until(() => errors.length > 0);
  assert.match(errors.join(), /failed_precondition.*closed/);
});

/** Saves the page's files. Each of their three addresses leads to one node, and loses its first response to an append. */
async function prepare(t: TestContext) {
  const node = new RestartedNode();
  await node.start();
  t.after(() => node.stop("SIGKILL"));
  let lost = 0;
  let guide = read(`docs/${page}`);
  for (const port of [8400, 8410, 8420]) {
    let hasLost = false;
    const proxy = http.createServer((request, response) => {
      const { method, headers, url = "" } = request;
      const forwarded = http.request(node.url + url, { method, headers }, (answer) => {
        if (!hasLost && method === "POST" && url.endsWith("/Append")) {
          hasLost = true;
          lost++;
          answer.resume().on("end", () => response.writeHead(502).end());
        } else
          answer.on("error", () => response.destroy()).pipe(response.writeHead(answer.statusCode ?? 0, answer.headers));
      });
      request.pipe(forwarded.on("error", () => response.destroy()));
    });
    guide = guide.replaceAll(`http://127.0.0.1:${port}`, await listen(proxy));
    t.after(() => proxy.close().closeAllConnections());
  }
  const shell = new PageShell();
  shell.env["PATH"] = `${root}/node_modules/.bin:${shell.env["PATH"]}`;
  for (const [, code = "", name = ""] of guide.matchAll(/^```\w+\n((?:\/\/|#) (\S+)\n.*?)^```$/gms))
    shell.write(name, code);
  shell.run(page, "mkdir", { CHECKOUT: root });

  async function assertOnce(appended: readonly string[], lines: () => string[]): Promise<void> {
    const shown = () => lines().join("\n");
    await until(() => lines().length >= appended.length, shown);
    await node.restart("SIGKILL");
    await using tailrace = connect(node.url);
    await tailrace.stream("greetings", { codec: text }).append("last", { close: true });
    await until(() => lines().includes("last"), shown);
    assert.deepEqual([lines(), lost], [[...appended, "last"], 3]);
  }
  return { shell, assertOnce };
}
