/** A program that appends and reads, and then has nothing to do. It never closes its client. */
import { grpc } from "../../../src/client/grpc.ts";
import { http2 } from "../../../src/client/http2.ts";
import { connect } from "../../../src/client/index.ts";

const [, , url = "", protocol] = process.argv;
const http = protocol === "http2" ? http2() : protocol === "grpc" ? grpc() : undefined;
const stream = connect(url, { http }).stream("idle");
// Append long enough for the client to start watching the cluster's nodes.
for (const endMs = Date.now() + 1_000; Date.now() < endMs;) await stream.append(new Uint8Array(1));
for await (const _ of stream.read()) break;
console.log("done");
