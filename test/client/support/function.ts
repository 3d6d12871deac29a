/**
 * A function as AWS Lambda runs it: one client at module scope, and a call whenever an event arrives. The events come
 * over a socket, so one that was sent during a freeze competes with the timers that have expired.
 */
import { connect as dial } from "node:net";
import { createInterface } from "node:readline";
import { grpc } from "../../../src/client/grpc.ts";
import { http2 } from "../../../src/client/http2.ts";
import { connect, text } from "../../../src/client/index.ts";

const [, , url = "", protocol, name = "", eventsPort] = process.argv;
const http = protocol === "http2" ? http2() : protocol === "grpc" ? grpc() : undefined;
const tailrace = connect(url, { http });
const stream = tailrace.stream(name, { codec: text });
const events = dial(Number(eventsPort), "127.0.0.1");

async function handle(event: string): Promise<unknown> {
  if (event === "follow") {
    for await (const { value } of stream.read({ follow: true, from: { last: 1 } })) {
      if (value === "followed") return value;
      await stream.append("followed");
    }
  }
  // Concurrent calls leave several connections in the pool of `fetch`.
  if (event === "fan out") return (await Promise.all([1, 2, 3].map(() => stream.cursor("none").get()))).length;
  return (await stream.append(event)).offset;
}

for await (const event of createInterface(events)) events.write(`${await handle(event).catch(String)}\n`);
