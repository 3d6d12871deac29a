/**
 * The URL of a bucket, and the prefix of its keys.
 * @module
 */

import { bareValue } from "../base/credential-text.ts";
import { ArchiveError } from "./archive-error.ts";

export interface BucketAddress {
  /** Ends with a slash. */
  readonly url: string;
  /** Not escaped. Empty, or ends with a slash. */
  readonly prefix: string;
  readonly region: string;
}

/** The profile's values. The environment takes precedence. */
export interface ProfileAddress {
  readonly region?: string | undefined;
  readonly endpoint?: string | undefined;
}

export const defaultRegion = "us-east-1";

/** The partitions of AWS that have their own domain, by the prefix of their regions. */
const domains = [
  ["cn-", "amazonaws.com.cn"],
  ["eusc-", "amazonaws.eu"],
  ["us-iso-", "c2s.ic.gov"],
  ["us-isob-", "sc2s.sgov.gov"],
  ["us-isof-", "csp.hci.ic.gov"],
  ["eu-isoe-", "cloud.adc-e.uk"],
] as const;

/** The endpoints of AWS and Tigris, which want the bucket's name in the host name. */
const virtualHosts =
  /^(s3([.-][a-z0-9.-]+)?\.amazonaws\.(com|com\.cn|eu)|(fly\.)?storage\.tigris\.dev|t3\.storage\.dev)$/;
/** A name with a dot is no single label, so the endpoint's wildcard certificate would not cover it. */
const hostLabel = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;

/** @param place `s3://BUCKET/PREFIX`. */
export function bucketAddress(
  place: string,
  environment: NodeJS.ProcessEnv,
  profile: ProfileAddress = {},
): BucketAddress {
  const invalid = (why: string) => new ArchiveError({ why: `Cannot use ${place}: ${why}` }, "configuration");
  const [bucket = "", ...parts] = place.slice("s3://".length).split("/").filter(Boolean);
  if (!/^[\w-][\w.-]*$/.test(bucket)) throw invalid("give s3://BUCKET/PREFIX, with a bucket of a-z A-Z 0-9 . _ -");
  // A URL can't hold a dot segment, and a listing can't hold a control character.
  if (parts.some((part) => /^\.\.?$|\p{Cc}/u.test(part))) {
    throw invalid('its prefix has a control character, or the segment "." or "..". Choose another prefix');
  }
  const region = variableIn(environment, "AWS_REGION", "AWS_DEFAULT_REGION") ?? profile.region ?? defaultRegion;
  const endpoint =
    variableIn(environment, "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL") ??
    profile.endpoint ??
    `https://s3.${region}.${domains.find(([prefix]) => region.startsWith(prefix))?.[1] ?? "amazonaws.com"}`;
  if (!/^https?:\/\//.test(endpoint) || !URL.canParse(endpoint)) {
    throw invalid(
      `the endpoint "${endpoint}" is not a URL. Set AWS_ENDPOINT_URL to a URL that begins with https:// or http://`,
    );
  }
  const { protocol, host, hostname, pathname } = new URL(endpoint);
  const style =
    variableIn(environment, "AWS_S3_ADDRESSING_STYLE") ??
    (virtualHosts.test(hostname) && hostLabel.test(bucket) ? "virtual" : "path");
  if (style !== "virtual" && style !== "path") {
    throw invalid(`AWS_S3_ADDRESSING_STYLE is "${style}". Set it to "virtual" or "path"`);
  }
  const folder = pathname.replace(/\/*$/, "/");
  const url = style === "path" ? `${protocol}//${host}${folder}${bucket}/` : `${protocol}//${bucket}.${host}${folder}`;
  if (!URL.canParse(url)) throw invalid(`${bucket}.${host} is not a host name. Set AWS_S3_ADDRESSING_STYLE to "path"`);
  return { url, prefix: parts.map((part) => `${part}/`).join(""), region };
}

/** The first of these variables that is not empty. */
export function variableIn(environment: NodeJS.ProcessEnv, ...names: string[]): string | undefined {
  return names.map((name) => bareValue(environment[name] ?? "")).find(Boolean);
}

/** Escapes text for a URL exactly as a signature does. Some servers verify the signature against the URL as sent. */
export function escaped(text: string): string {
  return encodeURIComponent(text).replace(/[!'()*]/g, (sign) => `%${sign.charCodeAt(0).toString(16).toUpperCase()}`);
}
