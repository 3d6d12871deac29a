/** `get URL` prints the response as JSON. Standard input has TLS options, as JSON. */
import * as fs from "node:fs";
import * as https from "node:https";
import { text } from "node:stream/consumers";

const tls = JSON.parse(await text(process.stdin));
https.get(process.argv[2] ?? "", { ca: fs.readFileSync("/certs/ca.crt"), ...tls, agent: false }, async (response) => {
  console.log(JSON.stringify({ status: response.statusCode, body: await text(response) }));
});
