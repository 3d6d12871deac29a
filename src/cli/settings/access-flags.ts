/**
 * Turns the settings for certificates and tokens into the options of a node.
 * @module
 */
import type { IssuerKeys, JwtSettings } from "../../access/jwt.ts";
import type { TlsOptions } from "../../base/tls-options.ts";
import { SettingsConflict } from "./conflict.ts";
import { parseIssuerKeys } from "./kinds.ts";
import { type SettingKey, type Settings, settings } from "./schema.ts";

/** How tokens are checked. Undefined if the node accepts none. @throws {SettingsConflict} A setting is missing. */
export function tokenSettings(flags: Settings): JwtSettings | undefined {
  const { jwtKeys, jwtIssuers, jwtIssuerKeys, jwtAudiences, jwtAudienceClaim, jwtRolesClaim, jwtUserIssuers } = flags;
  const all = [jwtKeys, jwtIssuers, jwtIssuerKeys, jwtAudiences, jwtAudienceClaim, jwtRolesClaim, jwtUserIssuers];
  if (all.every((flag) => flag === undefined)) return undefined;
  const [first, ...otherIssuers] = [
    ...(jwtKeys === undefined || jwtIssuers === undefined ? [] : [issuerKeys(jwtIssuers, jwtKeys)]),
    ...(jwtIssuerKeys ?? []).map(parseIssuerKeys).map(({ issuer, keys }) => issuerKeys([issuer], keys)),
  ];
  const isPaired = (jwtKeys === undefined) === (jwtIssuers === undefined);
  if (first === undefined || !isPaired || jwtAudiences === undefined) {
    const needed: SettingKey[] =
      isPaired && first !== undefined && jwtKeys === undefined ? ["jwtIssuerKeys"] : ["jwtKeys", "jwtIssuers"];
    throw missing([...needed, "jwtAudiences"], ["jwtAudienceClaim", "jwtRolesClaim", "jwtUserIssuers"]);
  }
  return {
    ...first,
    ...(otherIssuers.length === 0 ? {} : { otherIssuers }),
    ...(jwtUserIssuers === undefined ? {} : { userIssuers: jwtUserIssuers }),
    audiences: jwtAudiences,
    ...(jwtAudienceClaim === undefined ? {} : { audienceClaims: jwtAudienceClaim }),
    ...(jwtRolesClaim === undefined ? {} : { rolesClaim: jwtRolesClaim }),
  };
}

function issuerKeys(issuers: readonly string[], keys: string): IssuerKeys {
  return { keySet: /^https?:/i.test(keys) ? { url: keys } : { file: keys }, issuers };
}

/** TLS for clients. Undefined if there is no certificate. @throws {SettingsConflict} A setting is missing. */
export function clientTls({ tlsCert, tlsKey, clientCa, peerCert, tlsMode }: Settings): TlsOptions | undefined {
  if (tlsMode === "optional" && tlsCert === undefined && peerCert === undefined) {
    const hint = "add --tls-cert and --tls-key, or --peer-cert, --peer-key and --peer-ca";
    throw new SettingsConflict(`--tls-mode optional is only for a node with certificates: ${hint}`, ["tlsMode"]);
  }
  if (tlsCert === undefined && tlsKey === undefined && clientCa === undefined) return undefined;
  if (tlsCert === undefined && tlsKey === undefined) {
    throw new SettingsConflict("--client-ca is only for a node with TLS: add --tls-cert and --tls-key", ["clientCa"]);
  }
  if (tlsCert === undefined || tlsKey === undefined) throw missing(["tlsCert", "tlsKey"]);
  const isRequired = tlsMode === "required";
  return { cert: tlsCert, key: tlsKey, ...(clientCa === undefined ? {} : { ca: clientCa }), isRequired };
}

/** TLS between nodes. Undefined if there is no certificate. @throws {SettingsConflict} A setting is missing. */
export function peerTls({ peerCert, peerKey, peerCa, tlsMode }: Settings): TlsOptions | undefined {
  if (peerCert === undefined && peerKey === undefined && peerCa === undefined) return undefined;
  if (peerCert === undefined || peerKey === undefined || peerCa === undefined) {
    throw missing(["peerCert", "peerKey", "peerCa"]);
  }
  return { cert: peerCert, key: peerKey, ca: peerCa, isRequired: tlsMode === "required" };
}

/** @param dependents Optional settings that can only be used together with `keys`. */
function missing(keys: readonly SettingKey[], dependents: readonly SettingKey[] = []): SettingsConflict {
  const flags = settings.filter(({ key }) => keys.includes(key)).map(({ name }) => `--${name}`);
  const list = `${flags.slice(0, -1).join(", ")} and ${flags.at(-1)}`;
  const all = flags.length === 2 ? "both" : "all of them";
  return new SettingsConflict(`${list} belong together: give ${all}`, [...keys, ...dependents]);
}
