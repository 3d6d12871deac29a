/**
 * The two clusters of `tailrace copy`. Each has its own credentials, and its errors name it.
 * @module
 */
import { setMaxListeners } from "node:events";
import { type CallOptions, Code } from "@connectrpc/connect";
import { present } from "../../base/assert.ts";
import { StaleError, stalenessOf } from "../../client/common/errors.ts";
import { whenAdmitted } from "../../client/common/retry.ts";
import { type NodeClient, type RequestError, toRequestError } from "../../client/index.ts";
import { coversStream } from "../../model/stream-pattern.ts";
import { Consistency } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { mayHaveToken, tokenInFile, tokenOf } from "../common/bearer-token.ts";
import { connectToCluster } from "../common/cluster-connection.ts";
import { type Connection, readCertificates } from "../common/connection.ts";
import { type Credentials, givenCredentials } from "../common/credentials.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { requestExitCode, requestMessage } from "../common/failure.ts";
import type { Addresses } from "../common/options.ts";

/** Long enough for the largest batch on a slow link. Pings notice a dead connection sooner. */
const callMaxMs = 120_000;
const pageStreams = 1_000;

export class Side {
  readonly role: "source" | "target";
  readonly credentials: Credentials;
  hasAnswered = false;
  readonly #connection: Connection<NodeClient>;
  readonly #closed = new AbortController();

  constructor(role: Side["role"], addresses: Addresses, credentials: Credentials) {
    // Each open call listens for the close.
    setMaxListeners(0, this.#closed.signal);
    this.role = role;
    this.credentials = credentials;
    this.#connection = connectToCluster(addresses, { discovers: true, credentials });
  }

  /** Waits while the cluster throttles the call, and repeats it for no other reason. @throws {SideError} */
  async call<T>(request: (client: NodeClient, options: CallOptions) => Promise<T>): Promise<T> {
    const { signal } = this.#closed;
    try {
      const response = await whenAdmitted(
        () => request(this.#connection.client, { signal, timeoutMs: callMaxMs }),
        signal,
      );
      this.hasAnswered = true;
      return response;
    } catch (error) {
      const failure = toRequestError(error);
      this.hasAnswered ||= failure.detail !== undefined;
      throw new SideError(this, failure);
    }
  }

  /** A page of the streams of a pattern, whose descriptions may be brief. This renews no idle lifetime. */
  async list(pattern: string, pageToken: string): Promise<{ streams: Stream[]; nextPageToken: string }> {
    if (!pattern.endsWith("*")) return { streams: [await this.describe(pattern)], nextPageToken: "" };
    const request = { prefix: pattern.slice(0, -1), pageSize: pageStreams, pageToken, brief: true };
    return await this.call(({ streams }, options) => streams.listStreams(request, options).then(unlessStale));
  }

  /** A list silently omits the streams that the caller may not view. Undefined if the node is too old to tell. */
  async mayViewAll(prefix: string): Promise<boolean | undefined> {
    const caller = await this.call(async ({ access }, options) => {
      const response = await access.getCaller({}, options);
      if (response.permissionsIncomplete) throw new StaleError("the node doesn't know the access policy yet");
      return response;
    }).catch((error: unknown) =>
      error instanceof SideError && error.failure.code === Code.Unimplemented ? undefined : Promise.reject(error),
    );
    const covers = (pattern: string) => coversStream(pattern, `${prefix}*`);
    return caller?.permissions.some(
      ({ operation, streams }) => /^(view|read)$/.test(operation) && streams.some(covers),
    );
  }

  async describe(name: string): Promise<Stream> {
    const { stream } = await this.call(({ streams }, options) =>
      streams.getStream({ name }, options).then(unlessStale),
    );
    return present(stream, "the response has the stream");
  }

  /** Includes all acknowledged records, even if the node lags. Like any read, it renews an idle lifetime. */
  async describeLatest(name: string): Promise<Stream> {
    const start = { at: { case: "latest", value: true } } as const;
    const request = { stream: name, start, maxRecords: 1, consistency: Consistency.LINEARIZABLE };
    const { streamId, highWatermark, closed, closeReason } = await this.call(({ log }, options) =>
      log.read(request, options),
    );
    const stream = await this.describe(name);
    // Another replica may have described the stream.
    const lags = stream.id === streamId && (stream.highWatermark < highWatermark || (closed && !stream.closed));
    return lags ? { ...stream, highWatermark, closed, closeReason } : stream;
  }

  close(): void {
    this.#closed.abort();
    this.#connection.close();
  }
}

function unlessStale<Response extends object>(response: Response): Response {
  const staleness = stalenessOf(response);
  if (staleness) throw staleness;
  return response;
}

/** A call to one of the clusters has failed. */
export class SideError extends CommandError {
  readonly role: Side["role"];
  readonly failure: RequestError;
  /** No call has reached this cluster yet, so its address or its certificates may be wrong. */
  readonly isFirstContact: boolean;

  constructor({ role, credentials, hasAnswered }: Side, failure: RequestError) {
    const message = requestMessage(failure, credentials);
    super(`at the ${role}: ${role === "source" ? withSourceFlags(message) : message}`, requestExitCode(failure));
    this.role = role;
    this.failure = failure;
    this.isFirstContact = !hasAnswered;
  }
}

/** Whether a call has failed for one of these reasons. */
export function hasReason(error: unknown, ...reasons: RequestError["reason"][]): error is SideError {
  return error instanceof SideError && reasons.includes(error.failure.reason);
}

/** The hints that all commands share name the flags of the target. */
function withSourceFlags(message: string): string {
  return message
    .replace(/--server( or TAILRACE_SERVER)?/g, "--from")
    .replace(/--(ca|cert|key|token-file)\b/g, "--from-$1")
    .replace(/\bTAILRACE_TOKEN/g, "TAILRACE_FROM_TOKEN");
}

export interface SourceFlags {
  readonly fromCa?: string;
  readonly fromCert?: string;
  readonly fromKey?: string;
  readonly fromTokenFile?: string;
}

/** The source shares the target's certificates by default. It never gets the target's token, which it could reuse. */
export async function openSource(from: Addresses, flags: SourceFlags): Promise<Side> {
  if ((flags.fromCert === undefined) !== (flags.fromKey === undefined))
    throw new CommandError("--from-cert and --from-key belong together: give both.", exitCodes.usage);
  const target = givenCredentials();
  const { fromCa: ca = target.ca, fromCert: cert = target.cert, fromKey: key = target.key, fromTokenFile } = flags;
  const text = process.env["TAILRACE_FROM_TOKEN"];
  const token = fromTokenFile ? tokenInFile(fromTokenFile) : text ? tokenOf(text, "TAILRACE_FROM_TOKEN") : undefined;
  const exposed = token && from.find((url) => !mayHaveToken(url));
  if (exposed) {
    const why = "without TLS, others on the network can read it";
    throw new CommandError(
      `the access token is not sent to ${exposed}: ${why}. Use https:// in --from.`,
      exitCodes.usage,
    );
  }
  const paths = { ...(ca && { ca }), ...(cert && key && { cert, key }) };
  await readCertificates(paths);
  return new Side("source", from, { ...paths, token, isWithoutTls: from.every((url) => /^http:/i.test(url)) });
}
