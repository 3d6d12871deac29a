/**
 * A PostgreSQL server on loopback, with its data in a temporary folder.
 * @module
 */
import { randomUUID } from "node:crypto";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import pg from "pg";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { ServerProcess } from "./node-process.ts";
import type { Skip } from "./skip.ts";
import { needsPrograms, toolPath } from "./tools.ts";

/** PostgreSQL doesn't run as root. */
const isRoot = process.getuid?.() === 0;
const nobody = 65_534;

export const needsPostgres: Skip = needsPrograms("initdb", "postgres", ...(isRoot ? ["setpriv"] : []));

export interface Postgres {
  readonly url: string;
  readonly pool: pg.Pool;
  /** Kills all processes of the server, and starts it again. */
  crash(): Promise<void>;
  /** Ends the pool and the server, and removes the data. */
  stop(): Promise<void>;
}

/**
 * @param options.syncs Whether a commit waits for the disk, as in production.
 * @param options.flags More arguments of `postgres`.
 */
export async function startPostgres({ syncs = false, flags = [] as readonly string[] } = {}): Promise<Postgres> {
  // Root's own temporary folder may be closed to other users.
  const folder = fs.mkdtempSync(path.join(isRoot ? "/tmp" : os.tmpdir(), "tailrace-postgres-"));
  const remove = () => fs.rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
  process.once("exit", remove);
  const [data, passwordFile, password] = [path.join(folder, "data"), path.join(folder, "password"), randomUUID()];
  fs.writeFileSync(passwordFile, password);
  if (isRoot) for (const file of [folder, passwordFile]) fs.chownSync(file, nobody, nobody);
  const login = ["--username=postgres", "--auth=password", `--pwfile=${passwordFile}`];
  const init = run("initdb", ["-D", data, ...login, "--encoding=UTF8", "--no-sync"]);
  if ((await init.ended) !== 0) throw new Error(`initdb failed:\n${init.output()}`);

  const [port] = await freePorts("127.0.0.1", 1);
  const address = ["-h", "127.0.0.1", `--port=${port}`, "--unix_socket_directories="];
  const start = () => run("postgres", ["-D", data, ...address, `--fsync=${syncs}`, ...flags]);
  let server = start();
  await server.untilPrinted("ready to accept connections");
  const url = `postgres://postgres:${password}@127.0.0.1:${port}/postgres?sslmode=disable`;
  const pool = new pg.Pool({ connectionString: url });
  return {
    url,
    pool,
    async crash() {
      pool.on("error", () => {});
      // A paused server starts no more processes.
      server.pause();
      const children = fs.readFileSync(`/proc/${server.pid}/task/${server.pid}/children`, "utf8");
      for (const pid of children.match(/\d+/g) ?? []) process.kill(Number(pid), "SIGKILL");
      await server.end("SIGKILL");
      server = start();
      await server.untilPrinted("ready to accept connections");
    },
    async stop() {
      // The pool ends before its connections have closed.
      await pool.on("error", () => {}).end();
      await server.end("SIGINT");
      process.off("exit", remove);
      remove();
    },
  };
}

function run(program: string, args: readonly string[]): ServerProcess {
  const wrapper = isRoot ? ["setpriv", `--reuid=${nobody}`, `--regid=${nobody}`, "--clear-groups"] : [];
  const env = { PATH: process.env["PATH"], LC_ALL: "C" };
  return new ServerProcess([...wrapper, toolPath(program) ?? program, ...args], { env, lastSignal: "SIGTERM" });
}
