/** `npm run example:jobs`: a node, two worker processes, and some jobs. Ends when the jobs are done. */
import { fileURLToPath } from "node:url";
import { startNodes } from "../support/nodes.ts";

const [url] = (await startNodes(1)).urls;
process.env.TAILRACE_SERVER = url;
const { jobs, tailrace } = await import("./jobs.ts");

function run(file: string, ...args: string[]) {
  const command = [process.execPath, "--no-env-file", fileURLToPath(new URL(file, import.meta.url)), ...args];
  const child = Bun.spawn(command, { env: process.env, stdout: "inherit" });
  process.once("exit", () => child.kill());
  return child.exited;
}

console.log(
  "Two workers share the jobs. Each photo is resized before it is published, and the first try to publish fails.",
);
const workers = [run("worker.ts"), run("worker.ts")];
await run("submit.ts", "resize", "cat.jpg", "notes.txt", "dog.jpg");
await run("submit.ts", "publish", "cat.jpg", "dog.jpg");
// Workers end when their stream is closed, and all its records are done.
await jobs.close();
const codes = await Promise.all(workers);

for await (const { value } of tailrace.stream("jobs-dead").read()) {
  console.log(`dead letter: ${new TextDecoder().decode(value)}`);
}
process.exit(Math.max(...codes));
