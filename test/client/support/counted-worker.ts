/** A Worker that writes an answer within a limit on subrequests. workerd itself has no such limit. */
import { connect, text } from "../../../src/client/index.ts";

export interface Answer {
  readonly url: string;
  readonly name: string;
  readonly tokens: number;
  readonly tokenMs: number;
  readonly subrequestsMax: number;
  readonly batchIntervalMs?: number;
}

const realFetch = globalThis.fetch.bind(globalThis);

export default {
  async fetch(request: Request): Promise<Response> {
    const { url, name, tokens, tokenMs, subrequestsMax, batchIntervalMs }: Answer = await request.json();
    const calls: string[] = [];
    const counted = (address: string, init: RequestInit) =>
      calls.push(address.replace(/.*\//, "")) > subrequestsMax
        ? Promise.reject(new Error("Too many subrequests."))
        : realFetch(address, init);
    Object.assign(globalThis, { fetch: counted });
    const writable = connect(url).stream(name, { codec: text, writerTimeoutMs: 20_000 }).writable({ batchIntervalMs });
    const writer = writable.getWriter();
    try {
      for (let count = 0; count < tokens; count++) {
        await new Promise((resolve) => setTimeout(resolve, tokenMs));
        writable.signal.throwIfAborted();
        await writer.write("token");
      }
      await writer.close();
      return Response.json({ calls });
    } catch (error) {
      return Response.json({ calls, error: String(error) });
    }
  },
};
