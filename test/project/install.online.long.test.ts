/** Runs the commands of docs/guide/install.md on a clone of the repository, and the remedies for a blocked build. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { afterEach, describe, test } from "node:test";
import { ifChromium, startPages } from "../browser/support/pages.ts";
import { ChatPage } from "../examples/support/chat-page.ts";
import { commandLinesOf, read, root, spansOf } from "../support/doc-pages.ts";
import { appendByCurl, appendByGrpc, followByGrpcWeb } from "../support/first-job.ts";
import type { PageShell } from "../support/page-shell.ts";
import { Reader } from "../support/reader.ts";
import { unless } from "../support/skip.ts";
import { assertServes } from "./support/installed.ts";

/** Generous, because npm installs a git dependency together with its build tools. */
const timeout = 900_000;
const options = { ...unless(fs.existsSync(path.join(root, ".git")), "this is not a clone of the repository"), timeout };
const { version } = JSON.parse(read("package.json"));
const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-test-"));
// The removal can take minutes, and Bun ignores a longer timeout for `after`.
process.once("exit", () => fs.rmSync(folder, { recursive: true }));

const page = "docs/guide/install.md";
const chatGuide = "guide/web-app.md";
const rows = [...read(page).matchAll(/^\| (.+) \| `(.+)` \| `(.+) serve` \| `(.+)` \|$/gm)];
const blockedInstalls = [
  "npm install --ignore-scripts --allow-git=root GIT-URL",
  "pnpm add --ignore-scripts GIT-URL",
  "bun add GIT-URL",
];

// Together, the projects would take gigabytes.
afterEach(() => {
  for (const name of fs.readdirSync(folder))
    if (name.startsWith("project-")) fs.rmSync(path.join(folder, name), { recursive: true });
});

test("these tests read every row of the table", () => {
  assert.equal(rows.length + 2, read(page).match(/^\|/gm)?.length);
});

for (const npm of ["11", "12"]) {
  describe(`with npm ${npm}`, () => {
    const tools = path.join(folder, `tools-${npm}`);
    const checkout = path.join(folder, `checkout-${npm}`);
    const PATH = `${tools}/node_modules/.bin:${root}/node_modules/.bin:${process.env["PATH"]}`;
    /** The other package managers need only one run. */
    const applies = (line: string) => npm === "12" || line.startsWith("npm");

    test("the package managers are installed", options, () => {
      fs.mkdirSync(tools);
      fs.writeFileSync(path.join(tools, "package.json"), '{ "allowScripts": { "pnpm": true } }');
      run(tools, `npm install npm@${npm} pnpm@12`);
    });

    test("a clean clone builds without a warning, and its command starts", options, () => {
      run(root, "git clone --quiet . CHECKOUT");
      const [build = "", ...others] = commandLinesOf(page);
      assert.doesNotMatch(run(checkout, build), /EBADENGINE|install-scripts|allowScripts/);
      for (const line of others) run(checkout, line);
      assert.ok(run(checkout, "npm run -s tailrace -- --version").includes(version));
      assert.equal(run(tools, "bin/tailrace --version"), `${version}\n`);
    });

    for (const [, name = "", install = "", command = "", app = ""] of rows) {
      if (!applies(name)) continue;
      test(`${name}: the command serves, and a program imports the client`, options, async () => {
        const project = projectAfter(install);
        assert.equal(run(project, app), "function\n");
        await assertServesIn(project, command);
      });
    }

    for (const source of ["TARBALL", "--allow-git=root GIT-URL"]) {
      const reader = new Reader(fs.mkdtempSync(path.join(folder, "reader-")));
      test(`the guide's chat answers after npm install ${source}`, { ...ifChromium, ...options }, async () => {
        const { shell } = reader;
        run(shell.folder, shell.command(chatGuide, "npm init", { "PATH-TO-THE-TARBALL": source }));
        if (npm === "12") run(shell.folder, shell.command("guide/install.md", "npm install-scripts approve bun"));
        shell.run(chatGuide, "cp ");
        await assertChatAnswers(reader);
      });

      const newcomer = new Reader(fs.mkdtempSync(path.join(folder, "reader-")));
      test(`the README's first job runs after npm install ${source}`, { ...ifChromium, ...options }, async () => {
        const { shell } = newcomer;
        run(shell.folder, `npm init -y && npm install ${source} @connectrpc/connect-web`);
        useInstalledCommands(shell);
        await using running = new AsyncDisposableStack();
        running.adopt(await appendByCurl(newcomer), async (node) => void (await node.end("SIGTERM")));
        await appendByGrpc(newcomer, "node");
        await followByGrpcWeb(newcomer);
      });
    }

    test("a Git dependency is built despite --omit=dev", options, () =>
      assertServesIn(projectAfter("npm install --omit=dev --allow-git=root GIT-URL"), "node_modules/.bin/tailrace"),
    );

    for (const install of blockedInstalls.filter(applies)) {
      test(`the remedy works after ${install}`, options, () => {
        const remedy = followRemedy(projectAfter(install), "node_modules/.bin/tailrace");
        assert.equal(remedy.split(" ")[0], install.split(" ")[0]);
      });
    }

    test("the remedy works in a checkout without development dependencies", options, () => {
      run(checkout, "rm -r dist && npm ci --omit=dev");
      followRemedy(checkout, "node bin/tailrace.cjs");
    });

    if (npm === "12") {
      test("the remedy for Bun's own install script works", options, () => {
        const project = projectAfter("npm install bun");
        const remedy = spansOf(page).find((span) => span.includes("approve bun"));
        run(project, `! npx bun --version && ${remedy} && npx bun --version`);
      });
    }

    function projectAfter(install: string): string {
      const project = fs.mkdtempSync(path.join(folder, "project-"));
      const app = 'import { connect } from "tailrace/client"; console.log(typeof connect);';
      fs.writeFileSync(path.join(project, "package.json"), '{ "type": "module" }');
      fs.writeFileSync(path.join(project, "app.js"), app);
      run(project, install);
      return project;
    }

    async function assertServesIn(project: string, command: string): Promise<void> {
      assert.equal(run(project, `${command} --version`), `${version}\n`);
      const program = path.join(project, "command.sh");
      fs.writeFileSync(program, `#!/bin/sh\ncd '${project}'\nPATH='${PATH}'\nexec ${command} "$@"\n`, { mode: 0o755 });
      await assertServes(program, path.join(project, "data"));
    }

    /** Runs the remedy that the failing command prints, and returns it. */
    function followRemedy(cwd: string, command: string): string {
      const message = run(cwd, `! ${command} --version`);
      const remedy = /dist\/ is missing.*\n {2}(.+)/.exec(message)?.[1] ?? assert.fail(message);
      run(cwd, remedy);
      assert.equal(run(cwd, `${command} --version`), `${version}\n`);
      return remedy;
    }

    /** Fills in the page's placeholders, runs the line, and returns its output. */
    function run(cwd: string, line: string): string {
      const command = line
        .replaceAll("TARBALL", `CHECKOUT/tailrace-${version}.tgz`)
        .replaceAll("GIT-URL", "git+file://CHECKOUT")
        .replaceAll("CHECKOUT", checkout);
      const env = { ...process.env, PATH, npm_config_prefix: tools };
      const { status, stdout, stderr } = spawnSync("sh", ["-c", command], { cwd, env, encoding: "utf8" });
      assert.equal(status, 0, `${command}\n${stdout}${stderr}`);
      return stdout + stderr;
    }
  });
}

function useInstalledCommands(shell: PageShell): void {
  shell.env["PATH"] = `${shell.folder}/node_modules/.bin:${process.env["PATH"]}`;
}

/** Starts the cluster and the backend with the commands that are installed in the reader's folder, and asks a question. */
async function assertChatAnswers(reader: Reader): Promise<void> {
  const { shell } = reader;
  useInstalledCommands(shell);
  shell.env["PORT"] = "0";
  delete shell.env["NODE_ENV"];
  await using running = new AsyncDisposableStack();
  running.adopt(await reader.dev(chatGuide), async (nodes) => void (await nodes.end("SIGINT")));
  shell.write("server.ts", reader.adapted(shell.read("server.ts")));
  // The test must be able to stop the backend, so it doesn't run below npx.
  const backend = shell.start(chatGuide, "npx bun server.ts", { "npx ": "node_modules/.bin/" });
  const pages = running.adopt(await startPages({ script: "" }), (opened) => opened.close());
  const chat = new ChatPage(await pages.open());
  await chat.tab.goto(await backend.until("it listened", () => /Open (\S+)/.exec(backend.output())?.[1]));
  await chat.signIn("alice");
  await chat.ask("Count to 3");
  assert.deepEqual((await chat.untilEnded("Done")).answers, ["1 2 3"]);
  await chat.tab.reload();
  assert.deepEqual((await chat.untilEnded("Done")).answers, ["1 2 3"]);
}
