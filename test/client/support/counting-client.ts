/**
 * A program that appends numbers and prints them as it reads them back, until SIGTERM. It uses one stream for each
 * transport. Any failed append ends it with an error.
 */
import { grpc } from "../../../src/client/grpc.ts";
import { http2 } from "../../../src/client/http2.ts";
import { connect, json } from "../../../src/client/index.ts";

const [, , url = "", name = ""] = process.argv;
let isOver = false;
process.once("SIGTERM", () => {
  isOver = true;
});

const clients = { fetch: connect(url), http2: connect(url, { http: http2() }), grpc: connect(url, { http: grpc() }) };
await Promise.all(
  Object.entries(clients).map(async ([protocol, client]) => {
    const stream = client.stream(`${name}/${protocol}`, { codec: json<number>() });
    let count = 0;
    const append = async () => {
      while (!isOver) {
        await stream.append(count++);
        await new Promise((resolve) => setTimeout(resolve, 5));
      }
      // The reader may have read everything already. This last record wakes it, so that it can exit.
      await stream.append(count++);
    };
    await stream.append(count++);
    const appending = append();
    for await (const { value } of stream.read({ follow: true })) {
      console.log(`${protocol} ${value}`);
      if (isOver) await appending;
      if (isOver && value === count - 1) break;
    }
  }),
);
process.exit();
