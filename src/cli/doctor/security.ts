/**
 * Opens certificates and key sets as a node does, and reports what the node would log about them.
 * @module
 */
import { X509Certificate } from "node:crypto";
import * as net from "node:net";
import { Registry } from "prom-client";
import { systemClock } from "../../host/clock.ts";
import type { TlsFiles, TlsKeys } from "../../host/tls-files.ts";
import { exposureWords } from "../../model/exposure.ts";
import { type Credentials, openCredentials } from "../../node/credentials.ts";
import { systemNodeHost } from "../../node/host.ts";
import { whyNotOwn } from "../../peer/peer-certificate.ts";
import { NodeSecurity } from "../../server/service/auth/node-security.ts";
import { Permissions } from "../../server/service/auth/permissions.ts";
import type { ServedNodeOptions } from "../serve/serve.ts";
import { type Finding, problemOf } from "./finding.ts";

/** @param known.addresses The IP addresses at which the node listens for clients. */
export async function checkSecurity(
  node: ServedNodeOptions,
  known: { readonly addresses: readonly string[]; readonly nodeId: string | undefined },
): Promise<{ findings: Finding[]; peerKeys?: TlsKeys | undefined }> {
  let credentials: Credentials;
  try {
    credentials = await openCredentials(node, systemNodeHost);
  } catch (error) {
    return { findings: [problemOf("certificates", error)] };
  }
  const { tls, peerTls, tokens } = credentials;
  // Like a starting node, `openCredentials` doesn't wait for the JWT key set to be fetched. Wait here, so that a failed
  // fetch is reported.
  for (const { issuers } of tokens?.keySetStatuses ?? []) await tokens?.nextKeySetStatus(issuers[0] ?? "");
  const security = new NodeSecurity(
    {
      clients: { addresses: known.addresses, tls },
      peers: node.cluster && { addresses: [node.cluster.peerListen.host], tls: peerTls },
      hasProxies: node.trustedProxies !== undefined,
      hasTcpProxies: node.proxyProtocolFrom !== undefined,
      accepted: node.insecure ?? { noTls: false, noAuthentication: false },
      tokens,
      permissions: new Permissions(),
      clock: systemClock,
      logger: node.logger,
    },
    new Registry(),
  );
  const { notices = [], exposures = [] } = security.report;
  security.close();
  credentials.close();
  const findings: Finding[] = [
    ...notices.map(({ severity, what, todo }): Finding => {
      return { check: "certificates", status: severity, message: capitalized(what), hint: todo };
    }),
    ...(peerTls ? checkNodeId(peerTls.files, known.nodeId) : []),
    ...(peerTls ? checkIssuer(peerTls.files) : []),
    ...(tls?.isRequired && node.trustedProxies === undefined ? checkScheme(node.cluster?.advertiseApi) : []),
    ...(tls ? checkHost(tls.files, node.cluster?.advertiseApi) : []),
  ];
  if (findings.length === 0 && (tls || peerTls || tokens)) {
    findings.push({ check: "certificates", status: "ok", message: "The certificates and keys are valid" });
  }
  for (const { what, todo } of exposures.map((exposure) => exposureWords[exposure])) {
    findings.push({ check: "security", status: "warning", message: capitalized(what), hint: todo });
  }
  if (exposures.length === 0) {
    findings.push({ check: "security", status: "ok", message: "No port is unintentionally open to other machines" });
  }
  return { findings, peerKeys: peerTls?.files.keys };
}

function checkNodeId(files: TlsFiles, nodeId: string | undefined): Finding[] {
  // If the node will pick a random id, only a certificate for all nodes can match it. So check with any random id.
  const wrong = whyNotOwn(files.keys.cert, nodeId ?? crypto.randomUUID());
  if (wrong === undefined) return [];
  if (nodeId !== undefined) return [{ check: "certificates", status: "problem", message: wrong.why, hint: wrong.todo }];
  const { cert } = files.paths;
  const message = `The certificate in ${cert} (--peer-cert) is valid only for a specific node id, but this node has no --node-id`;
  const hint = `Add --node-id with the id that "tailrace certs show ${cert}" prints`;
  return [{ check: "certificates", status: "problem", message, hint }];
}

function checkScheme(advertised: string | undefined): Finding[] {
  if (advertised === undefined || new URL(advertised).protocol === "https:") return [];
  const message = `--advertise-api sends clients to ${advertised}, but the node accepts only TLS`;
  const hint = `Use --advertise-api ${advertised.replace(/^http:/i, "https:")}`;
  return [{ check: "certificates", status: "problem", message, hint }];
}

/**
 * Nodes usually trust the same authorities. If this node's authorities didn't issue its certificate, its peers will
 * probably reject it.
 */
function checkIssuer({ keys, paths }: TlsFiles): Finding[] {
  const all = (pem = "") =>
    (pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? []).map(
      (one) => new X509Certificate(one),
    );
  const authorities = all(keys.ca);
  if (all(keys.cert).some((certificate) => authorities.some(({ publicKey }) => certificate.verify(publicKey))))
    return [];
  const message = `No authority in ${paths.ca} (--peer-ca) has issued the certificate in ${paths.cert} (--peer-cert)`;
  return [
    {
      check: "certificates",
      status: "warning",
      message,
      hint: 'Take both files from the same run of "tailrace certs init"',
    },
  ];
}

/** Other nodes send clients to the advertised URL, so the certificate must be valid for that URL's host. */
function checkHost(files: TlsFiles, advertised: string | undefined): Finding[] {
  if (advertised === undefined) return [];
  const host = new URL(advertised).hostname.replace(/^\[|\]$/g, "");
  const certificate = new X509Certificate(files.keys.cert);
  if (net.isIP(host) === 0 ? certificate.checkHost(host) : certificate.checkIP(host)) return [];
  const { cert } = files.paths;
  const message = `The certificate in ${cert} (--tls-cert) doesn't name ${host}, the host of --advertise-api`;
  const hint = `Unless a proxy terminates TLS there, issue a certificate with --host ${host}`;
  return [{ check: "certificates", status: "warning", message, hint }];
}

function capitalized(text: string): string {
  return `${text.slice(0, 1).toUpperCase()}${text.slice(1)}`;
}
