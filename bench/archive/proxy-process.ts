/**
 * Forwards to the S3 server at the first argument, after the number of milliseconds in the second. Prints its URL.
 * @module
 */
import { S3Proxy } from "../../test/support/s3-proxy.ts";

const [url = "", latencyMs] = process.argv.slice(2);
const proxy = await S3Proxy.start({ url, environment: {} });
proxy.latencyMs = Number(latencyMs);
console.log(proxy.url);
process.stdin.resume().on("end", () => process.exit());
