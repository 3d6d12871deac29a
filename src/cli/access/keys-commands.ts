/**
 * `tailrace keys` and its subcommands: flags and help. The implementation is imported when a command runs.
 * @module
 */
import { type Command, InvalidArgumentError } from "commander";
import { subcommand } from "../common/declare.ts";
import { lifetimeOption, parseFile, parseList } from "../common/options.ts";
import { collectClaim } from "./claim-option.ts";

export function addKeys(program: Command): void {
  const keys = subcommand(program, "keys", {
    summary: "create keys with which a backend signs tokens",
    description: `
      Manages the keys with which your backend signs tokens (JWTs) for its users. These commands work on files, and
      call no node.`,
    examples: ["tailrace keys create", "tailrace keys sign alice"],
  });
  subcommand(keys, "create", {
    summary: "create a private key, and add its public key to a key set",
    description: `
      Creates a private key for the backend, and adds its public key to the key set for the nodes. It never overwrites
      a private key.

      To rotate, create a second key with another --key. Give the nodes the key set, then the backend the new key. When
      the old key's tokens have expired, remove it with "tailrace keys rm".`,
    examples: ["tailrace keys create", "tailrace keys create --key keys/backend-2.key"],
  })
    .option("--issuer <name>", "issuer of the tokens; rules call its users jwt:ISSUER:*", parseIssuer, "backend")
    .option("--key <file>", "file for the private key (default: keys/ISSUER.key)", parseFile)
    .option("--key-set <file>", "file of the public keys (default: keys/ISSUER.jwks.json)", parseFile)
    .option("--json", "print one JSON object")
    .action(async (options) => (await import("./keys.ts")).createKey(options));
  subcommand(keys, "rm", {
    summary: "remove a public key from a key set",
    description: "Removes a public key from a key set. Nodes that have the changed file reject that key's tokens.",
    examples: ["tailrace keys rm 4f1d0a83c2b95e67"],
  })
    .argument("<id>", 'id of the key: the "kid" in its file')
    .option("--key-set <file>", "file of the public keys", parseFile, "keys/backend.jwks.json")
    .option("--json", "print one JSON object")
    .action(async (id, options) => (await import("./keys.ts")).removeKey(id, options));
  subcommand(keys, "sign", {
    summary: "sign a token, and print it",
    description: "Signs a token for a user, as signToken of the client does. With --allow, the token has a scope.",
    examples: [
      "TAILRACE_TOKEN=$(tailrace keys sign alice) tailrace streams ls",
      "tailrace keys sign alice --allow view --streams 'orgs/acme/*' --claim org_id=acme",
    ],
  })
    .argument("<subject>", "id of the user")
    .option("--key <file>", "file of the private key", parseFile, "keys/backend.key")
    .option("--allow <operations>", "operations of the scope, such as view,append", parseList)
    .option("--streams <patterns>", "streams of the scope, such as 'users/{sub}/*'", parseList)
    .option("--claim <name=value>", "a further claim; may be repeated", collectClaim)
    .option("--roles <names>", "roles, for nodes with --jwt-roles-claim roles", parseList)
    .option("--issuer <name>", "issuer (default: that of the key)")
    .option("--audience <name>", "audience", "tailrace")
    .addOption(lifetimeOption("lifetime, such as 1h", "15m"))
    .option("--json", "print one JSON object")
    .action(async (subject, options) => (await import("./keys.ts")).printToken(subject, options));
  subcommand(keys, "pem", {
    summary: "print a private key in PEM format",
    description: "Prints a private key in PEM format (PKCS #8), for a JWT library that can't read a JWK.",
    examples: ["tailrace keys pem --key keys/backend.key"],
  })
    .option("--key <file>", "file of the private key", parseFile, "keys/backend.key")
    .option("--json", "print one JSON object")
    .action(async (options) => (await import("./keys.ts")).printPem(options));
}

function parseIssuer(text: string): string {
  if (/^[^\s,=*]+$/.test(text)) return text;
  throw new InvalidArgumentError('Give a name without spaces, commas, "=" and "*".');
}
