/**
 * The scope of a JWT: an upper bound for its rights, which its issuer chooses. It grants nothing.
 * @module
 */
import { invalidField, limitExceeded } from "../model/errors.ts";
import { checkTemplate, fillTemplate } from "../model/pattern-template.ts";
import { coversStream } from "../model/stream-pattern.ts";
import { fieldsOf, listOf, textsOf } from "./json-fields.ts";
import {
  allowsSettings,
  checkOperation,
  includedIn,
  isClusterOperation,
  isOperation,
  type Operation,
} from "./operations.ts";
import { type Rights, rightsFrom } from "./rights.ts";

/**
 * The name of the claim, and of the header parameter that a token lists in `crit`, so that a node that would ignore the
 * claim rejects the token.
 */
export const scopeClaim = "tailrace_scope";

/** Limit on the entries of a scope, and on all their patterns together. */
export const scopePatternsMax = 100;

/** A request must be within one of the entries. So the empty scope allows nothing. */
export type Scope = readonly ScopeEntry[];

export interface ScopeEntry {
  readonly operations: readonly Operation[];
  /** Patterns of stream names. They don't restrict operations on the cluster. */
  readonly streams: readonly string[];
}

/**
 * Reads the claim: a list of `{ "allow": [...], "streams": [...] }`.
 * @param claimOf Returns a string claim of the same token, for a pattern with variables.
 * @throws {TailraceError} `invalid_field` or `limit`, naming the part of `field`.
 */
export function parseScope(value: unknown, field: string, claimOf: (claim: string) => string | undefined): Scope {
  checkNotNull(value, field);
  const scope = listOf(value, field).map((item, at) => {
    const { allow, streams = [] } = fieldsOf(item, `${field}[${at}]`, ["allow", "streams"]);
    const operations = textsOf(allow, `${field}[${at}].allow`, checkOperation).filter(isOperation);
    const streamsField = `${field}[${at}].streams`;
    const patterns = textsOf(streams, streamsField, checkTemplate).map((template) => {
      const pattern = fillTemplate(template, claimOf);
      if (pattern !== undefined) return pattern;
      const why = `"${template}" needs a claim that is missing, not a string, or too long for the name of a stream`;
      throw invalidField(streamsField, why, "Correct the claim, or remove the pattern");
    });
    return { operations: [...new Set(operations)], streams: patterns };
  });
  const actual = Math.max(scope.length, scope.flatMap(({ streams }) => streams).length);
  if (actual <= scopePatternsMax) return scope;
  const limit = { name: "scope_patterns_max", value: scopePatternsMax, actual };
  throw limitExceeded(`Invalid ${field}`, limit, "Name a common prefix, such as users/{sub}/*", { field });
}

/** Unlike other lists, a scope that is absent differs from one that is empty, and `null` could mean either. */
export function checkNotNull(scope: unknown, field: string): void {
  if (scope === null) throw invalidField(field, "it is null", "Write [] to allow nothing, or leave the scope out");
}

export function isInScope(scope: Scope, operation: Operation, stream: string | undefined): boolean {
  return scope.some(
    (entry) =>
      includes(entry, operation) &&
      (stream === undefined || entry.streams.some((pattern) => coversStream(pattern, stream))),
  );
}

/** Whether one entry, by itself, allows creating the stream with any settings. */
export function hasSettingsInScope(scope: Scope, stream: string): boolean {
  return scope.some((entry) => allowsSettings(entry.operations) && isInScope([entry], "create", stream));
}

/** All that `isInScope` is true for. */
export function rightsIn(scope: Scope): Rights {
  return rightsFrom((operation) =>
    scope
      .filter((entry) => includes(entry, operation))
      .flatMap(({ streams }) => (isClusterOperation(operation) ? [""] : streams)),
  );
}

function includes({ operations }: ScopeEntry, operation: Operation): boolean {
  return operations.some((own) => own === operation || includedIn(own).includes(operation));
}
