/** Serves the tests' S3 server with TLS, at the pod's address. */
import * as fs from "node:fs";
import * as net from "node:net";
import * as os from "node:os";
import { pipeline } from "node:stream";
import { MemoryBucket } from "../../../support/memory-bucket.ts";

const tls = { cert: fs.readFileSync("/certs/tls.crt"), key: fs.readFileSync("/certs/tls.key") };
const { port } = await MemoryBucket.start(tls);
net
  .createServer((socket) => pipeline(socket, net.connect(port, "127.0.0.1"), socket, () => {}))
  .listen(9000, os.hostname());
