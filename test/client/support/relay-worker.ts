/** A Cloudflare Worker that appends at the address in the request's body, and leaves several connections open. */
import { connect, text } from "../../../src/client/page.ts";

export default {
  async fetch(request: Request): Promise<Response> {
    const stream = connect(await request.text()).stream("worker", { codec: text });
    const { offset } = await stream.append("a");
    await Promise.all([1, 2, 3, 4].map(() => stream.describe()));
    return Response.json(offset);
  },
};
