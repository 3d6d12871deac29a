import type { Exposure } from "../model/exposure.ts";
import { Exposure as ExposureValue } from "./gen/tailrace/v1/cluster_pb.ts";

const values: Readonly<Record<Exposure, ExposureValue>> = {
  clients_without_tls: ExposureValue.CLIENTS_WITHOUT_TLS,
  clients_tls_optional: ExposureValue.CLIENTS_TLS_OPTIONAL,
  clients_without_authentication: ExposureValue.CLIENTS_WITHOUT_AUTHENTICATION,
  anonymous_administrators: ExposureValue.ANONYMOUS_ADMINISTRATORS,
  anonymous_changes: ExposureValue.ANONYMOUS_CHANGES,
  peers_without_certificates: ExposureValue.PEERS_WITHOUT_CERTIFICATES,
  peer_certificates_optional: ExposureValue.PEER_CERTIFICATES_OPTIONAL,
};

export function fromExposures(exposures: readonly Exposure[]): ExposureValue[] {
  return exposures.map((exposure) => values[exposure]);
}

/** Drops exposures that this version doesn't know. */
export function toExposures(reported: readonly ExposureValue[]): readonly Exposure[] {
  const known = Object.entries(values) as [Exposure, ExposureValue][];
  return known.flatMap(([exposure, value]) => (reported.includes(value) ? [exposure] : []));
}
