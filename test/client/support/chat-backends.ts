/**
 * Starts a chat's backend in either language.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { root } from "../../support/doc-pages.ts";
import { ServerProcess } from "../../support/node-process.ts";
import { downloads } from "../../tools/downloads.ts";

export const languages = ["TypeScript", "Python"] as const;
export type Backend = Awaited<ReturnType<typeof startBackend>>;

export async function startBackend(language: (typeof languages)[number], nodeUrl: string, chatMaxBytes = 64 << 20) {
  const folder = path.join(root, "test/client/support");
  const program =
    language === "Python"
      ? [downloads.python.path("bin/python"), `${folder}/chat_server.py`]
      : [process.execPath, `${folder}/chat-server.ts`];
  const env = { PYTHONPATH: path.join(root, "clients/python/src"), PYTHONDONTWRITEBYTECODE: "1" };
  const server = new ServerProcess([...program, nodeUrl, `${chatMaxBytes}`], { env });
  const url = await server.until("it listened", () => /Listening at (\S+)\n/.exec(server.output())?.[1]);
  const mebibytesOf = (name: string) =>
    Number(new RegExp(`${name}:\\s*(\\d+)`).exec(fs.readFileSync(`/proc/${server.pid}/status`, "utf8"))?.[1]) >> 10;
  return {
    url,
    output: () => server.output(),
    /** Resolves when the answer has moved into the chat. */
    async post(user: string, body: string | object) {
      const bytes = body instanceof Uint8Array ? new Uint8Array(body) : undefined;
      const response = await fetch(`${url}/${user}`, {
        method: "POST",
        // A server may close the connection of a body that it rejects.
        headers: { "content-type": "application/json", connection: "close" },
        body: typeof body === "string" ? body : (bytes ?? JSON.stringify({ id: "c", ...body })),
      });
      return { status: response.status, text: await response.text() };
    },
    stallMs: async (): Promise<number> => await (await fetch(`${url}/stall`)).json(),
    /** Without garbage. Python frees it at once, so the process's peak will do, which only Linux reports. */
    peakMiB: async (): Promise<number> =>
      language === "Python" ? mebibytesOf("VmHWM") : await (await fetch(`${url}/peak`)).json(),
    [Symbol.asyncDispose]: async () => void (await server.end("SIGKILL")),
  };
}
