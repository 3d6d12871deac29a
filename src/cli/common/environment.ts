import type { Command } from "commander";
import { bareValue } from "../../base/credential-text.ts";
import { nearestName } from "../../base/nearest-name.ts";

/**
 * Strips spaces, final line breaks and a pair of quotes (docker --env-file keeps them) from the values of `TAILRACE_`
 * variables. Also unsets empty variables, such as those that a compose file creates with `${NAME:-}`.
 */
export function tidyEnvironment(environment: NodeJS.ProcessEnv): void {
  for (const [name, value = ""] of Object.entries(environment)) {
    if (!name.startsWith("TAILRACE_")) continue;
    const tidy = bareValue(value);
    if (tidy === "") delete environment[name];
    else if (tidy !== value) environment[name] = tidy;
  }
}

/** Known variables that have no flag, including those of the tests. */
const withoutFlag = /^TAILRACE_(TOKEN|FROM_TOKEN|DEV_PROCESS|TEST_.*)$/;

/**
 * Warns about each `TAILRACE_` variable that no command reads, so that a misspelled limit is noticed. The warnings
 * never contain values.
 */
export function variableWarnings(program: Command, environment: NodeJS.ProcessEnv): string[] {
  const known = [...new Set(variablesOf(program))];
  return Object.entries(environment)
    .filter(([name]) => name.startsWith("TAILRACE_") && !known.includes(name) && !withoutFlag.test(name))
    .filter(([name, value = ""]) => !isServiceLink(name, value))
    .map(([name]) => `The variable ${name} has no effect. ${hintFor(name, known)}`);
}

/**
 * Whether a variable is a service link, which Kubernetes sets for each service whose name begins with `tailrace`. A
 * plain port number, as in `TAILRACE_PORT=9000`, is not a service link: a user set it.
 */
function isServiceLink(name: string, value: string): boolean {
  if (/_(SERVICE_HOST|SERVICE_PORT(_.*)?|PORT_\d+_(TCP|UDP|SCTP)(_.*)?)$/.test(name)) return true;
  return name.endsWith("_PORT") && /^(tcp|udp|sctp):\/\//.test(value);
}

function hintFor(name: string, known: readonly string[]): string {
  const nearest = /^TAILRACE_(HOST|PORT)$/.test(name) ? "TAILRACE_LISTEN" : nearestName(name, known);
  if (nearest === undefined) return 'Check its spelling: "tailrace COMMAND --help" lists the variables';
  return `Did you mean ${nearest}?`;
}

function variablesOf({ options, commands }: Command): string[] {
  return [...options.flatMap(({ envVar }) => envVar ?? []), ...commands.flatMap(variablesOf)];
}
