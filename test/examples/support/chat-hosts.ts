/**
 * Runs the backend of examples/ai-chat in workerd and in Next.js, with the code that the guide gives for each, and on Postgres.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import { read, root } from "../../support/doc-pages.ts";
import { ServerProcess } from "../../support/node-process.ts";
import { createWebApp, linkPackages } from "../../support/web-app.ts";
import { bundleWorker, startWorker } from "../../support/workerd.ts";
import { nextJs } from "../../tools/downloads.ts";

type Host = ServerProcess & { readonly url: string };
type Variables = Readonly<Record<"NODES" | "BACKEND_KEY" | "SERVICE_KEY", string>>;

export async function startOnPostgres(variables: Variables, databaseUrl: string): Promise<Host> {
  const command = [process.execPath, "--no-env-file", `--cwd=${path.join(root, "examples")}`, "ai-chat/server.ts"];
  const server = new ServerProcess(command, { env: { ...variables, PORT: "0", DATABASE_URL: databaseUrl } });
  const url = await server.until("it listened", () => /Open (\S+)\/\n/.exec(server.output())?.[1]);
  return Object.assign(server, { url });
}

const printSubrequests = `globalThis.fetch = ((send) => (url, init) => {
  console.log("subrequest", String(url));
  return send(url, init);
})(fetch);`;

/** The Worker prints a line for each subrequest. */
export function startInWorkerd(env: Variables): Promise<Host> {
  const folder = createProject("worker.js");
  const script = printSubrequests + bundleWorker(pathToFileURL(path.join(folder, "worker.js")));
  return startWorker({ folder, script, env });
}

export async function startInNext(variables: Variables): Promise<Host> {
  const folder = createProject("app/api/[action]/route.js");
  linkPackages(folder, ["next", "react", "react-dom"], nextJs.folder);
  // Here the packages are links out of the project, and the client is TypeScript.
  const config = { turbopack: { root: "/" }, transpilePackages: ["tailrace"], experimental: { cpus: 1 } };
  fs.writeFileSync(path.join(folder, "next.config.mjs"), `export default ${JSON.stringify(config)};`);
  fs.writeFileSync(path.join(folder, "package.json"), "{}");
  const env = { PATH: process.env["PATH"], HOME: folder, CI: "1", NEXT_TELEMETRY_DISABLED: "1", ...variables };
  const program = nextJs.path("node_modules/next/dist/bin/next");
  const build = new ServerProcess(["node", program, "build", folder], { env });
  assert.equal(await build.ended, 0, build.output());
  const next = new ServerProcess(["node", program, "start", folder, "--hostname", "127.0.0.1", "--port", "0"], { env });
  const url = await next.until("it listened", () => /(http:\/\/127\.0\.0\.1:\d+).*Ready/s.exec(next.output())?.[1]);
  return Object.assign(next, { url });
}

/** A project with the example's backend, and the file `entry` from a page of the manual. */
export function createProject(entry: string, page = "docs/guide/web-app.md"): string {
  const folder = createWebApp();
  linkPackages(folder, ["ai"]);
  for (const name of ["assistant.ts", "backend.ts", "mock-model.ts", "stub-sign-in.ts"]) {
    fs.copyFileSync(path.join(root, "examples/ai-chat", name), path.join(folder, name));
  }
  const code = read(page).split(`// ${entry}\n`)[1]?.split("```")[0];
  fs.mkdirSync(path.dirname(path.join(folder, entry)), { recursive: true });
  fs.writeFileSync(path.join(folder, entry), code ?? assert.fail(`${page} has no ${entry}`));
  return folder;
}
