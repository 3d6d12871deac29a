import type { Logger } from "pino";
import type { LineOutput } from "../../host/line-output.ts";
import type { ClientFiles } from "./client-files.ts";

export interface ReadyNode {
  readonly url: string;
  /** The IP addresses behind the URL's host. */
  readonly addresses?: readonly string[];
  /** Absolute path. */
  readonly dataFolder: string;
}

export interface BannerOptions {
  readonly files: ClientFiles | undefined;
  readonly hasConsole: boolean;
}

const noFiles: ClientFiles = { variables: [], curlFlags: [] };

const defaultUrl = "http://127.0.0.1:8400";

/** Announces that the node is ready and suggests commands: as a banner on a terminal, otherwise as one log line. */
export function announceReady(node: ReadyNode, logger: Logger, output: LineOutput, options: BannerOptions): void {
  const { files = noFiles, hasConsole } = options;
  const { url, addresses = [], dataFolder } = node;
  const commands = suggestedCommands(url, files);
  // Show the addresses of a host name: it may resolve to several, or to an unexpected one.
  const isName = addresses.some((address) => !url.includes(address));
  const place = isName ? `${url} (${addresses.join(" and ")})` : url;
  const consoleUrl = hasConsole ? `${url}/console/` : undefined;
  if (!process.stdout.isTTY) {
    logger.info({ url, console: consoleUrl, dataFolder, try: commands }, `Ready at ${place}`);
    return;
  }
  const lines = [
    `tailrace is ready at ${place}, with its data in ${dataFolder}`,
    "",
    ...(consoleUrl === undefined ? [] : [`Open the console: ${consoleUrl}`, ""]),
    "Try, in another terminal:",
    ...commands.map((command) => `  ${command}`),
    "",
  ];
  output.write(lines.map((line) => `${line}\n`).join(""));
}

/** The command that runs `tailrace` in this installation. */
export function tailraceCommandLine(): string {
  return import.meta.url.endsWith(".ts") ? "npm run -s tailrace --" : "tailrace";
}

/** Commands that can be pasted into a shell in the current folder. */
function suggestedCommands(url: string, { variables, curlFlags }: ClientFiles): string[] {
  const tailrace = tailraceCommandLine();
  const server = url === defaultUrl ? "" : ` --server ${url}`;
  return [
    ...(variables.length === 0 ? [] : [["export", ...variables].join(" ")]),
    `echo hello | ${tailrace} append greetings${server}`,
    `${tailrace} read greetings --follow${server}`,
    ["curl", ...curlFlags, `${url}/v1/streams/greetings/records`].join(" "),
  ];
}
