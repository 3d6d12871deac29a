/**
 * Templates: stream patterns that may have variables, such as `users/{sub}/*` and `orgs/{claim.org_id}/*`.
 * - A variable is a whole segment. Otherwise `users/{sub}*` would give the streams of "alice" to "al".
 * - A variable never comes first. Otherwise a user's name could select any prefix, even that of a system stream.
 * @module
 */
import { invalidField } from "./errors.ts";
import { encodeName } from "./name-segment.ts";
import { streamNameMaxBytes } from "./stream-name.ts";
import { checkStreamPattern } from "./stream-pattern.ts";

/** The name of a claim may be a URL, so a variable can contain slashes. */
const variables = /\{(?:sub|claim\.([\w.:/@#$|-]{1,200}))\}/g;

export function hasVariable(template: string): boolean {
  return template.includes("{");
}

/**
 * Checks a template. A pattern without variables is valid too.
 * @throws {TailraceError} `invalid_field`, naming `field`.
 */
export function checkTemplate(template: string, field: string): void {
  const invalid = (why: string, hint: string) =>
    invalidField(field, `${JSON.stringify(template.slice(0, streamNameMaxBytes + 1))} ${why}`, hint);
  const example = template.replace(variables, "NAME");
  if (/[{}]/.test(example)) throw invalid("has an unknown variable", "Use {sub} or {claim.NAME}");
  if (template.startsWith("{")) {
    throw invalid("begins with a variable, so a name could select any prefix", "Add a prefix, as in users/{sub}/*");
  }
  if (/[^/]\{|\}[^/]/.test(template)) {
    throw invalid("has a variable that is only part of a segment", "Put it between slashes, as in users/{sub}/*");
  }
  checkStreamPattern(example, field);
}

/** The claims whose values the template needs, in order. `{sub}` needs the claim `sub`. */
export function claimsIn(template: string): string[] {
  return [...template.matchAll(variables)].map(([, claim = "sub"]) => claim);
}

/** The pattern for one caller. Undefined if a claim is missing, or so long that no stream could have such a name. */
export function fillTemplate(template: string, claimOf: (claim: string) => string | undefined): string | undefined {
  if (!hasVariable(template)) return template;
  let isComplete = true;
  const pattern = template.replace(variables, (_, claim = "sub") => {
    const value = claimOf(claim);
    isComplete &&= value !== undefined;
    return encodeName(value ?? "");
  });
  const shortestName = pattern.replace(/(?<!\/)\*$/, "");
  return isComplete && shortestName.length <= streamNameMaxBytes ? pattern : undefined;
}

/** The segments of a valid template. Each is a variable, or text of which only the last may end with `*`. */
export function segmentsOf(template: string): string[] {
  return template.replaceAll("{claim.sub}", "{sub}").match(/\{[^}]*\}|[^/]+/g) ?? [];
}
