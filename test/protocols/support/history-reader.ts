/** Follows the stream "table" of the node at argv[2] through each transport, and prints the hashes of its history. */
import { createHash } from "node:crypto";
import { grpc } from "../../../src/client/grpc.ts";
import { http2 } from "../../../src/client/http2.ts";
import { connect } from "../../../src/client/index.ts";

const [url = "", records] = process.argv.slice(2);
for (const http of [undefined, http2(), grpc()]) {
  const client = connect(url, { http, picker: "configured" });
  const hash = createHash("sha256");
  for await (const { value } of client.stream("table").read({ follow: true, to: Number(records) })) hash.update(value);
  const { value } = await client.services.streams.getSnapshot({ name: "table" });
  console.log(hash.update(value).digest("hex"));
  await client.close();
}
process.exit(0);
