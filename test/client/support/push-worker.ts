/** A Worker that receives pushes. A GET lists the records that it has received. */
import { pushHandler } from "../../../src/client/push.ts";

interface Env {
  readonly SECRET: string;
}

const received: object[] = [];

const receive = pushHandler({ secret: (env: Env) => env.SECRET }, ({ stream, deliveries, records }) => {
  for (const { offset, key, value } of records)
    received.push({ stream, deliveries, offset, key: key && [...key], value: [...value] });
});

export default {
  fetch: (request: Request, env: Env): Response | Promise<Response> =>
    request.method === "GET" ? Response.json(received) : receive(request, env),
};
