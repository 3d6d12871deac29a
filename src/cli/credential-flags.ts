import { type Command, Option } from "commander";
import type { BearerToken } from "./common/bearer-token.ts";
import { useCredentials } from "./common/credentials.ts";
import { CommandError, exitCodes } from "./common/exit.ts";
import { notice } from "./common/notice.ts";
import { parseFile } from "./common/options.ts";

/** Adds the flags for certificates and tokens to every command that connects to a node. */
export function addCredentialFlags(command: Command): void {
  for (const child of command.commands) addCredentialFlags(child);
  if (!command.options.some(({ long }) => long === "--server")) return;
  const file = (flags: string, variable: string, help: string) =>
    command.addOption(new Option(flags, help).env(variable).argParser(parseFile));
  file(
    "--ca <file>",
    "TAILRACE_CA",
    "CA certificate to verify the node with, such as certs/ca.crt; without it, the system's CAs are used",
  );
  file("--cert <file>", "TAILRACE_CERT", "your client certificate");
  file("--key <file>", "TAILRACE_KEY", "private key of --cert");
  file(
    "--token-file <file>",
    "TAILRACE_TOKEN_FILE",
    "file with your access token or JWT; alternatively, set TAILRACE_TOKEN to the token itself",
  );
  command.hook("preAction", async () => {
    const { ca, cert, key, server } = command.opts();
    if ((cert === undefined) !== (key === undefined)) {
      throw new CommandError("--cert and --key belong together: give both.", exitCodes.usage);
    }
    const token = await tokenFor(command);
    if (token !== undefined && cert !== undefined) warnOfTokenVariable(command);
    if (ca === undefined && cert === undefined && token === undefined) return;
    const { readCertificates } = await import("./common/connection.ts");
    await readCertificates({ ca, cert, key });
    const isWithoutTls = [server].flat().every((url) => /^http:/i.test(url));
    useCredentials({ ca, cert, key, token, isWithoutTls });
  });
}

/** The token is still sent, because a proxy may require a certificate from callers that have a token. */
function warnOfTokenVariable(command: Command): void {
  const source = command.getOptionValueSource("tokenFile");
  if (source === "cli") return;
  const variable = source === undefined ? "TAILRACE_TOKEN" : "TAILRACE_TOKEN_FILE";
  const cert = command.getOptionValueSource("cert") === "cli" ? "--cert" : "TAILRACE_CERT";
  notice(
    `${variable} is set, so the node identifies you by that token, not by ${cert}. Unset it to use the certificate.`,
  );
}

async function tokenFor(command: Command): Promise<BearerToken | undefined> {
  const text = tokenVariable(command);
  const { tokenFile } = command.opts();
  if (text === undefined && tokenFile === undefined) return undefined;
  const { tokenInFile, tokenOf } = await import("./common/bearer-token.ts");
  return text === undefined ? tokenInFile(tokenFile) : tokenOf(text, "TAILRACE_TOKEN");
}

/** The token in the environment, unless the command line names a file. */
function tokenVariable(command: Command): string | undefined {
  const token = process.env["TAILRACE_TOKEN"];
  const source = command.getOptionValueSource("tokenFile");
  if (token === undefined || source === "cli") return undefined;
  if (source === undefined) return token;
  throw new CommandError("TAILRACE_TOKEN and TAILRACE_TOKEN_FILE are both set: unset one of them.", exitCodes.usage);
}
