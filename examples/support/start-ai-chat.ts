/**
 * `npm run example:ai-chat`: three nodes with authentication, and the chat's server, which restarts if it is killed.
 * With `--python`, the server is examples/fastapi-chat.
 */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { startNodes } from "./nodes.ts";

const examples = fileURLToPath(new URL("..", import.meta.url));
const usesPython = process.argv.includes("--python");
const python = process.env.PYTHON ?? join(examples, "fastapi-chat/.venv/bin/python");
if (usesPython && !existsSync(python)) {
  console.error(
    `Cannot find ${python}. Install the example's packages as docs/reference/python.md says, or set PYTHON.`,
  );
  process.exit(1);
}

const { urls, folder } = await startNodes(3, ["--auth"]);
const env = {
  PORT: String(await freePorts("127.0.0.1", 1)),
  ...process.env,
  NODES: urls.join(),
  PAGE: join(folder, "page"),
  BACKEND_KEY: readFileSync(join(folder, "keys/backend.key"), "utf8"),
  SERVICE_KEY: readFileSync(join(folder, "keys/service.key"), "utf8"),
};

const kill = (name: string) => `kill -9 $(cat ${join(folder, `${name}.pid`)})`;
console.log(`Ask the chat to count. Then reload, stop it from a second tab, or kill a process. Each one restarts.
${urls.map((url, at) => `  n${at + 1} at ${url}: ${kill(`n${at + 1}`)}`).join("\n")}
  the backend: ${kill("backend")}
Each node serves the console. Its token is in ${join(folder, "admin.token")}
`);

if (usesPython) {
  const define = { "process.env.NODE_ENV": '"production"' };
  await Bun.build({ entrypoints: [join(examples, "ai-chat/index.html")], outdir: env.PAGE, minify: true, define });
}
const command = usesPython
  ? [python, "-m", "uvicorn", "app:app", "--app-dir", "fastapi-chat", "--port", env.PORT, "--no-access-log"]
  : [process.execPath, "--no-env-file", "ai-chat/server.ts"];
let server: Bun.Subprocess;
process.once("exit", () => server.kill());
do {
  server = Bun.spawn(command, { cwd: examples, env, stdout: "inherit" });
  await Bun.write(join(folder, "backend.pid"), `${server.pid}\n`);
  await server.exited;
} while (server.signalCode === "SIGKILL");
process.exit(server.exitCode ?? 0);
