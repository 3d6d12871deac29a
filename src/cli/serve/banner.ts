import type { Logger } from "pino";
import type { LineOutput } from "../../host/line-output.ts";
import type { ClientFiles } from "./client-files.ts";

/** Facts about a node that is ready. */
export interface Greeting {
  readonly url: string;
  /** The IP addresses behind the URL's host. */
  readonly addresses?: readonly string[];
  /** Absolute path. */
  readonly dataFolder: string;
}

const noFiles: ClientFiles = { variables: [], curlFlags: [] };

const defaultUrl = "http://127.0.0.1:8400";

/** Says that the node is ready, and what to try next: on a terminal for people, elsewhere as one line of the log. */
export function greet(greeting: Greeting, logger: Logger, output: LineOutput, files = noFiles): void {
  const { url, addresses = [], dataFolder } = greeting;
  const commands = whatToTry(url, files);
  // Of a host name, which may have several, or another one than its reader thinks.
  const isName = addresses.some((address) => !url.includes(address));
  const place = isName ? `${url} (${addresses.join(" and ")})` : url;
  if (!process.stdout.isTTY) {
    logger.info({ url, dataFolder, try: commands }, `Ready at ${place}`);
    return;
  }
  const lines = [
    `tailrace is ready at ${place}, with its data in ${dataFolder}`,
    "",
    "Try, in another terminal:",
    ...commands.map((command) => `  ${command}`),
    "",
  ];
  output.write(lines.map((line) => `${line}\n`).join(""));
}

/** How the command line is called from where this one was run. */
export function tailraceCommandLine(): string {
  return import.meta.url.endsWith(".ts") ? "npm run -s tailrace --" : "tailrace";
}

/** Commands that work as they are, from where this one was run. */
function whatToTry(url: string, { variables, curlFlags }: ClientFiles): string[] {
  const tailrace = tailraceCommandLine();
  const server = url === defaultUrl ? "" : ` --server ${url}`;
  return [
    ...(variables.length === 0 ? [] : [["export", ...variables].join(" ")]),
    `echo hello | ${tailrace} append greetings${server}`,
    `${tailrace} read greetings --follow${server}`,
    ["curl", ...curlFlags, `${url}/v1/streams/greetings/records`].join(" "),
  ];
}
