/**
 * Runs a module of this folder in its own process, so that its CPU time can be measured.
 * @module
 */
import { fork, spawn } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { downloads } from "../../test/tools/downloads.ts";

/** How the backend and the pages reach the measured system. `sources` is the checkout whose client they use. */
export type Target =
  | { readonly kind: "tailrace" | "python"; readonly sources: string; readonly urls: string[]; readonly token: string }
  | { readonly kind: "nats"; readonly urls: string[] }
  | { readonly kind: "redis"; readonly url: string };

export async function startChild(name: string, target: Target, env: Record<string, string> = {}) {
  const child = fork(fileURLToPath(new URL(name, import.meta.url)), {
    env: { ...process.env, ...env, CHATS_TARGET: JSON.stringify(target) },
    serialization: "advanced",
  });
  const exited = once(child, "exit");
  const reply = async () => {
    const message = await Promise.race([once(child, "message"), exited.then(() => undefined)]);
    if (message === undefined) throw new Error(`The process of ${name} has exited`);
    return message[0];
  };
  await reply();
  return {
    pid: child.pid,
    ask<Reply>(request: object): Promise<Reply> {
      child.send(request);
      return reply();
    },
    async [Symbol.asyncDispose]() {
      child.kill("SIGKILL");
      await exited;
    },
  };
}

/** Like `startChild("backend.ts")`. */
export async function startPythonBackend(target: Target): Promise<Awaited<ReturnType<typeof startChild>>> {
  await downloads.python.install();
  const pathOf = (name: string) => fileURLToPath(new URL(name, import.meta.url));
  const child = spawn(downloads.python.path("bin/python"), [pathOf("backend.py")], {
    env: { ...process.env, CHATS_TARGET: JSON.stringify(target), PYTHONPATH: pathOf("../../clients/python/src") },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const exited = once(child, "exit");
  const [url] = await Promise.race([once(child.stdout, "data"), exited.then(() => [])]);
  if (url === undefined) throw new Error("The process of backend.py has exited");
  return {
    pid: child.pid,
    ask: async <Reply>() => `${url}`.trim() as Reply,
    async [Symbol.asyncDispose]() {
      child.kill("SIGKILL");
      await exited;
    },
  };
}

export function givenTarget(): Target {
  return JSON.parse(process.env["CHATS_TARGET"] ?? "");
}

export function serveParent<Request>(respond: (request: Request) => Promise<unknown>): void {
  process.on("message", async (request) => process.send?.(await respond(request as Request)));
  process.on("disconnect", () => process.exit());
  process.send?.("ready");
}

export async function clientIn(sources: string) {
  const client: typeof import("../../src/client/index.ts") = await import(`${sources}/src/client/index.ts`);
  const adapter: typeof import("../../src/client/ai/index.ts") = await import(`${sources}/src/client/ai/index.ts`);
  return { ...client, ...adapter };
}
