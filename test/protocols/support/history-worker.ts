/** A Cloudflare Worker that responds with the values of the stream "table". */
import { connect, text } from "../../../src/client/index.ts";

export default {
  async fetch(_request: Request, { url }: { url: string }): Promise<Response> {
    let all = "";
    const table = connect(url, { picker: "configured" }).stream("table", { codec: text });
    for await (const { value } of table.read()) all += value;
    return new Response(all);
  },
};
