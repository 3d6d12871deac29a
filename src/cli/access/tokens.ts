/**
 * `tailrace tokens`: create, ls, revoke.
 * @module
 */

import { accessTokenId } from "../../access/access-token.ts";
import type { AccessToken } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { withCluster } from "../common/cluster-connection.ts";
import { exitCodes } from "../common/exit.ts";
import { isoOf, shortTime } from "../common/iso-of.ts";
import { notice } from "../common/notice.ts";
import type { Addresses } from "../common/options.ts";
import { printResult, standardOutput } from "../common/output.ts";
import { columns } from "../common/table.ts";

export interface TokensOptions {
  readonly server: Addresses;
  readonly json?: boolean;
}

export interface CreateTokenOptions extends TokensOptions {
  readonly allow: readonly string[];
  readonly streams?: readonly string[];
  /** The lifetime in seconds. */
  readonly expires: number;
}

/** `tailrace tokens create`; resolves with the exit code. Only the token goes to standard output, for scripts. */
export async function createToken({ server, json, allow, streams = [], expires }: CreateTokenOptions): Promise<number> {
  const request = { allow: [...allow], streams: [...streams], expiresInS: expires };
  const { token, accessToken } = await withCluster(server, (client) => client.access.createToken(request));
  await standardOutput().write(`${json ? JSON.stringify({ token, ...jsonOf(accessToken) }) : token}\n`);
  if (accessToken?.expires === undefined || accessToken.created === undefined) return exitCodes.ok;
  const lifetimeS = Number(accessToken.expires.seconds - accessToken.created.seconds);
  // Tolerate a difference of one second, because both times are rounded.
  const isShorter = lifetimeS < expires - 1;
  const why = isShorter ? ", earlier than requested, because your own credential expires then" : "";
  const until = `it expires at ${shortTime(accessToken.expires)}${why}`;
  if (!json) notice(`keep this token, which is shown only once: ${until}. Its id is ${accessToken.id}.`);
  else if (isShorter) notice(`${until}.`);
  return exitCodes.ok;
}

/** `tailrace tokens ls`; resolves with the exit code. */
export async function listTokens({ server, json }: TokensOptions): Promise<number> {
  const { tokens } = await withCluster(server, (client) => client.access.listTokens({}));
  const lines = json ? tokens.map((token) => JSON.stringify(jsonOf(token))) : [table(tokens)];
  await standardOutput().write(lines.map((line) => `${line}\n`).join(""));
  return exitCodes.ok;
}

/** `tailrace tokens revoke`; resolves with the exit code. Stops at the first failure. */
export async function revokeTokens(ids: readonly string[], options: TokensOptions): Promise<number> {
  await withCluster(options.server, async (client) => {
    for (const id of ids.map(accessTokenId)) {
      await client.access.revokeToken({ id });
      await printResult(options, { id }, `revoked ${id}`);
    }
  });
  return exitCodes.ok;
}

/** `tailrace tokens revoke --all`; resolves with the exit code. */
export async function revokeAllTokens(options: TokensOptions): Promise<number> {
  await withCluster(options.server, async (client) => {
    const listed = async () => (await client.access.listTokens({})).tokens.map(({ id }) => id);
    const ids = await listed();
    if (ids.length === 0) notice("there are no tokens to revoke.");
    for (const id of ids) {
      await client.access.revokeToken({ id }).catch(async (error: unknown) => {
        // A token that has expired meanwhile must not save the others.
        if ((await listed()).includes(id)) throw error;
      });
      await printResult(options, { id }, `revoked ${id}`);
    }
  });
  return exitCodes.ok;
}

function table(tokens: readonly AccessToken[]): string {
  const rows = tokens.map(({ id, expires, creator, allow, streams, blocked }) => {
    return [id, expires ? shortTime(expires) : "-", creator, allow.join(","), streams.join(","), blocked];
  });
  const head = ["ID", "EXPIRES", "CREATOR", "ALLOW", "STREAMS"];
  if (tokens.some(({ blocked }) => blocked !== "")) head.push("BLOCKED");
  return columns([head, ...rows]);
}

function jsonOf(token: AccessToken | undefined): object {
  if (token === undefined) return {};
  const { id, allow, streams, creator, created, expires, blocked } = token;
  const times = { created: created && isoOf(created), expires: expires && isoOf(expires) };
  return { id, allow, streams, creator, ...times, ...(blocked === "" ? {} : { blocked }) };
}
