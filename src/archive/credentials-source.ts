/**
 * Finds the source of credentials that AWS's tools would use, and asks it through AWS's providers, which load on demand.
 * - The first source that is configured is the only one. The SDK's own chain would go on after a failure, so that a
 *   mistyped profile would select the identity of the machine.
 * - The providers read `process.env`, so this module does too.
 * - Their messages can quote a response, a header or a command line, so only codes are passed on.
 * @module
 */
import type * as http from "node:http";
import { errorCodeOf, errorMessageOf } from "../base/thrown.ts";
import { ArchiveError } from "./archive-error.ts";
import { defaultRegion, type ProfileAddress, variableIn } from "./bucket-address.ts";
import type { CredentialSource, Credentials } from "./credentials.ts";

export interface SourceOptions {
  readonly place: string;
  /** Requests to STS use the bucket's name lookup, proxy and authorities, and end when the store closes. */
  readonly agents: { readonly httpAgent: http.Agent; readonly httpsAgent: http.Agent };
  readonly retries: number;
}

type Profile = Readonly<Record<string, string | undefined>>;

const stsRequestMaxMs = 10_000;
const containerRequestMaxMs = 2_000;
/** Short, because a machine outside AWS learns only from this timeout that it has no role. */
const instanceRequestMaxMs = 1_000;
/** A profile without any of these has only settings, such as a region. */
const credentialSettings =
  /^(aws_access_key_id|aws_secret_access_key|role_arn|credential_process|sso_.*|login_session)$/;
/** Without a logger, the providers write to the console. */
const logger = { debug() {}, info() {}, warn() {}, error() {} };

/** Reads the shared files, and makes no request. @throws {ArchiveError} of kind `configuration`. */
export async function findSource(
  options: SourceOptions,
): Promise<{ source: CredentialSource; address: ProfileAddress }> {
  const { parseKnownFiles } = await import("@smithy/core/config");
  const profiles = await parseKnownFiles({ ignoreCache: true });
  const named = variableIn(process.env, "AWS_PROFILE");
  const name = named ?? "default";
  if (named !== undefined && name !== "default" && !Object.hasOwn(profiles, name)) {
    const hint = "Correct AWS_PROFILE, or add the profile to ~/.aws/config or AWS_CONFIG_FILE";
    throw withoutCredentials(options.place, `there is no profile "${name}"`, hint);
  }
  const profile: Profile = profiles[name] ?? {};
  const endpoint = profiles[`services.${profile["services"]}`]?.["s3.endpoint_url"] ?? profile["endpoint_url"];
  return { source: sourceFor(name, profile, options), address: { region: profile["region"], endpoint } };
}

function sourceFor(profileName: string, profile: Profile, { place, agents, retries }: SourceOptions): CredentialSource {
  const requestHandler = { ...agents, requestTimeout: stsRequestMaxMs, throwOnRequestTimeout: true };
  const region = variableIn(process.env, "AWS_REGION", "AWS_DEFAULT_REGION") ?? profile["region"] ?? defaultRegion;
  const stsOptions = () => ({
    logger,
    clientConfig: { requestHandler, maxAttempts: retries + 1 },
    parentClientConfig: { region },
  });
  if (Object.keys(profile).some((setting) => credentialSettings.test(setting))) {
    const hint = `Run \`aws sts get-caller-identity --profile ${profileName}\` to see why`;
    return source(`the profile "${profileName}"`, hint, async () => {
      const { fromIni } = await import("@aws-sdk/credential-provider-ini");
      return await fromIni({ ...stsOptions(), profile: profileName, ignoreCache: true })();
    });
  }
  if (variableIn(process.env, "AWS_WEB_IDENTITY_TOKEN_FILE") !== undefined) {
    const hint = "Check AWS_WEB_IDENTITY_TOKEN_FILE, AWS_ROLE_ARN and the role's trust policy";
    return source("the web identity", hint, async () => {
      const { fromTokenFile } = await import("@aws-sdk/credential-provider-web-identity");
      return await fromTokenFile(stsOptions())();
    });
  }
  if (variableIn(process.env, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
    const hint = "Check the role of the task or pod, and the variables that begin with AWS_CONTAINER_";
    return source("the container's agent", hint, async () => {
      const { fromHttp } = await import("@aws-sdk/credential-provider-http");
      return await fromHttp({ logger, timeout: containerRequestMaxMs, maxRetries: Math.min(retries, 1) })();
    });
  }
  const hint = "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, set AWS_PROFILE, or give the machine or pod a role";
  if ((variableIn(process.env, "AWS_EC2_METADATA_DISABLED")?.toLowerCase() ?? "false") !== "false") {
    throw withoutCredentials(place, "none are configured", hint);
  }
  return {
    name: "the instance's role",
    async load() {
      const { fromInstanceMetadataSource } = await import("@smithy/credential-provider-imds");
      return await fromInstanceMetadataSource({ logger, timeout: instanceRequestMaxMs })().catch((error: unknown) => {
        throw withoutCredentials(place, `the instance metadata service gave none (${causeOf(error)})`, hint);
      });
    },
  };
}

function source(name: string, hint: string, load: () => Promise<Credentials>): CredentialSource {
  const failed = (error: unknown) =>
    new ArchiveError({ why: `Cannot get credentials from ${name}: ${causeOf(error)}`, hint });
  return { name, load: () => load().catch((error: unknown) => Promise.reject(failed(error))) };
}

function withoutCredentials(place: string, why: string, hint: string): ArchiveError {
  return new ArchiveError({ why: `Cannot use ${place} without credentials: ${why}`, hint }, "configuration");
}

/** The status and the code of a provider's error. Some providers keep them only in the message. */
function causeOf(error: unknown): string {
  const { Code, statusCode, $metadata } = Object(error);
  const message = errorMessageOf(error);
  const status = statusCode ?? $metadata?.httpStatusCode ?? /^Server responded with status: (\d+)$/.exec(message)?.[1];
  const code =
    Code ?? (errorCodeOf(error) || /\b(E(CONN[A-Z]+|HOSTUNREACH|NETUNREACH)|TimeoutError)\b/.exec(message)?.[1]);
  const facts = [status && `status ${status}`, /^[A-Za-z_]{1,64}$/.test(code ?? "") && code].filter(Boolean);
  return facts.join(", ") || "its settings or its answer are invalid";
}
