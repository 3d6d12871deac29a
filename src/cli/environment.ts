import type { Command } from "commander";
import { nearestName } from "./settings/nearest.ts";

/**
 * Removes what env files and shells leave around the values of `TAILRACE_` variables: spaces, a carriage return, a pair of
 * quotes (docker --env-file keeps them). An empty variable counts as not set, as `${NAME:-}` of a compose file gives one.
 */
export function tidyEnvironment(environment: NodeJS.ProcessEnv): void {
  for (const [name, value = ""] of Object.entries(environment)) {
    if (!name.startsWith("TAILRACE_")) continue;
    const [, , quoted] = /^(["'])(.*)\1$/s.exec(value.trim()) ?? [];
    const tidy = (quoted ?? value).trim();
    if (tidy === "") delete environment[name];
    else if (tidy !== value) environment[name] = tidy;
  }
}

/** Our variables without a flag, and those of the tests. */
const withoutFlag = /^TAILRACE_(TOKEN|DEV_PROCESS|TEST_.*)$/;

/** A warning for each `TAILRACE_` variable that no command reads: a misspelled limit would go unnoticed. It never has the value. */
export function variableWarnings(program: Command, environment: NodeJS.ProcessEnv): string[] {
  const known = [...new Set(variablesOf(program))];
  return Object.entries(environment)
    .filter(([name]) => name.startsWith("TAILRACE_") && !known.includes(name) && !withoutFlag.test(name))
    .filter(([name, value = ""]) => !isServiceLink(name, value))
    .map(([name]) => `The variable ${name} has no effect. ${hintFor(name, known)}`);
}

/** Kubernetes sets these for each service whose name begins with `tailrace`. A `TAILRACE_PORT=9000` comes from a person. */
function isServiceLink(name: string, value: string): boolean {
  if (/_(SERVICE_HOST|SERVICE_PORT(_.*)?|PORT_\d+_(TCP|UDP|SCTP)(_.*)?)$/.test(name)) return true;
  return name.endsWith("_PORT") && /^(tcp|udp|sctp):\/\//.test(value);
}

function hintFor(name: string, known: readonly string[]): string {
  const nearest = /^TAILRACE_(HOST|PORT)$/.test(name) ? "TAILRACE_LISTEN" : nearestName(name, known);
  if (nearest === undefined) return 'Check its spelling: "tailrace serve --help" lists all variables';
  return `Did you mean ${nearest}?`;
}

function variablesOf({ options, commands }: Command): string[] {
  return [...options.flatMap(({ envVar }) => envVar ?? []), ...commands.flatMap(variablesOf)];
}
