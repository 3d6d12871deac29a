/**
 * `tailrace dev --auth`: keys, flags and the first policy.
 *
 * Users and the application's own services have separate issuers and keys, so that no user's name can select a
 * service's permissions.
 *
 * Without a policy, a node that accepts JWTs serves only an administrator's certificate. So a new cluster first runs
 * without authentication, just to store `handoverPolicy`. The administrator replaces that at the next start.
 * @module
 */

import * as fs from "node:fs";
import * as path from "node:path";
import { formatPolicy, parsePolicy } from "../../access/policy.ts";
import { shellWord } from "../../base/shell-word.ts";
import { toRequestError } from "../../client/common/errors.ts";
import { pause } from "../../client/common/retry.ts";
import { PageClient } from "../../client/page-client.ts";
import { addKey, keyFilesIn, signWith } from "../access/keys.ts";
import { CommandError } from "../common/exit.ts";
import { ignoreInGit } from "../common/git-ignore.ts";
import { replaceFiles } from "../common/whole-files.ts";

const administration = { subject: "jwt:service:admin", allow: ["observe", "administer"] };
const allOperations = ["append", "read", "create", "configure", "delete"];
/** A policy must let its author administer. */
const handoverPolicy = policyOf([administration, { subject: "anonymous", allow: ["administer"] }]);
const firstPolicy = policyOf([
  { subject: "jwt:backend:*", allow: ["view", "append", "create", "delete"], streams: ["users/{sub}/*"] },
  { subject: "jwt:service:app", allow: allOperations, streams: ["*"] },
  { subject: "jwt:service:app", allow: ["observe"] },
  { subject: "jwt:service:admin", allow: allOperations, streams: ["*", "_*"] },
  administration,
]);

const adminLifetimeMs = 30 * 86_400_000;
const retryMs = 200;
const triesMax = 150;

export interface DevAuth {
  /** The developer's flags, and those for authentication. */
  readonly flags: readonly string[];
  /** The developer's flags, without those for authentication. */
  readonly handoverFlags: readonly string[];
  handOver(url: string, stop: AbortSignal): Promise<void>;
  /** Leaves any policy of the developer's as it is. */
  setFirstPolicy(url: string, stop: AbortSignal): Promise<void>;
  /** Lines for the banner. */
  advice(tailrace: string, url: string): string[];
}

/** Creates the keys, unless an earlier run has, and a new token for the administrator. */
export async function prepareAuth(folder: string, serveFlags: readonly string[]): Promise<DevAuth> {
  const keys = path.join(folder, "keys");
  const [users, service] = [keyFilesIn(keys, "backend"), keyFilesIn(keys, "service")];
  for (const files of [users, service]) if (!fs.existsSync(files.key)) await addKey(files);
  const token = await signWith(service.key, { subject: "admin", lifetimeMs: adminLifetimeMs });
  const tokenFile = path.join(folder, "admin.token");
  await ignoreInGit(tokenFile);
  await replaceFiles([{ path: tokenFile, text: `${token}\n`, mode: 0o600 }]);

  const given = serveFlags.flatMap((flag) => /^(--jwt-[\w-]+)=(.*)/.exec(flag)?.slice(1) ?? flag);
  // The last occurrence of a flag counts, and the developer may name an identity provider too.
  const extended = (flag: string, own: string) => [
    flag,
    [...given.filter((_, at) => given[at - 1] === flag), own].join(),
  ];
  return {
    flags: [
      // The peer ports have no certificates. They listen only on loopback.
      ...["--insecure-no-tls", "--insecure-no-authentication", "--jwt-roles-claim", "roles", ...given],
      ...extended("--jwt-issuer-keys", `backend=${users.keySet},service=${service.keySet}`),
      ...extended("--jwt-user-issuers", "backend"),
      ...extended("--jwt-audiences", "tailrace"),
      ...extended("--jwt-audience-claim", "aud"),
    ],
    handoverFlags: given.filter((word, at) => !word.startsWith("--jwt-") && !given[at - 1]?.startsWith("--jwt-")),
    handOver: (url, stop) => replacePolicy(new PageClient(url), { from: undefined, to: handoverPolicy }, stop),
    setFirstPolicy: (url, stop) =>
      replacePolicy(new PageClient(url, { token }), { from: handoverPolicy, to: firstPolicy }, stop).catch((error) => {
        // The developer's policy may leave this administrator out.
        if (toRequestError(error.cause).reason !== "DENIED") throw error;
      }),
    advice: (tailrace, url) => [
      'Callers need a token. Your backend signs them with signToken({ key, subject }) of "tailrace/client":',
      `  for a user, who has users/{sub}/*   ${users.key}`,
      `  for itself, as the subject "app"    ${service.key}`,
      `To sign in to the console, paste the token in ${tokenFile}`,
      "",
      "Try, in another terminal:",
      `  export TAILRACE_SERVER=${url} TAILRACE_TOKEN_FILE=${shellWord(tokenFile)}`,
      `  ${tailrace} acl show`,
      `  ${tailrace} keys sign alice --key ${shellWord(users.key)} > alice.token`,
      `  echo hello | ${tailrace} append users/alice/notes --token-file alice.token`,
    ],
  };
}

/** Whether a node has marked its data folder as that of a cluster with a policy. */
export function hasPolicy(dataFolder: string): boolean {
  return fs.existsSync(path.join(dataFolder, "policy"));
}

/** Does nothing unless the current policy is `from`. Closes the client. */
async function replacePolicy(
  client: PageClient,
  { from, to }: { readonly from: string | undefined; readonly to: string },
  signal: AbortSignal,
): Promise<void> {
  const { access } = client.services;
  try {
    for (let tries = 1; !signal.aborted; tries++) {
      try {
        const { policy } = await access.getPolicy({}, { signal });
        if (policy?.json === from)
          await access.setPolicy({ policy: to, expectedVersion: policy?.version ?? 0n }, { signal });
        return;
      } catch (cause) {
        // Other rejections pass: a new cluster accepts a policy only when its nodes know each other's features.
        const { reason, message } = toRequestError(cause);
        if (reason === "DENIED" || reason === "UNAUTHENTICATED" || tries === triesMax) {
          const hint = "Give settings for JWTs only as flags after --, or use a new folder for --data";
          throw Object.assign(new CommandError(`Cannot set the first access policy: ${message}. ${hint}.`), { cause });
        }
        await pause(retryMs, signal);
      }
    }
  } finally {
    await client.close();
  }
}

/** The text in which the cluster stores these rules. */
function policyOf(rules: readonly object[]): string {
  return formatPolicy(parsePolicy(JSON.stringify({ rules })));
}
