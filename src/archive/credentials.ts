/**
 * The credentials for a bucket: the key pair of the environment, or else those of a source that must be asked again
 * before they expire. No message contains a secret.
 * @module
 */
import { ArchiveError } from "./archive-error.ts";
import { AbandonedError, BlockingCalls } from "./blocking-calls.ts";
import { variableIn } from "./bucket-address.ts";

export interface Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
  readonly expiration?: Date;
}

export interface CredentialSource {
  /** For messages, such as `the profile "backup"`. */
  readonly name: string;
  /** Asks the source, without a cache. @throws {ArchiveError} */
  load(): Promise<Credentials>;
}

/** An instance's role has new credentials 5 minutes before the old ones expire. */
const refreshAheadMs = 4 * 60_000;
/** Requests wait for new credentials if the old ones could expire on their way. */
const expiryMarginMs = 30_000;
/** Credentials without an expiration are loaded again too, because another program may rotate their file. */
const reloadIntervalMs = 5 * 60_000;
/** A source is asked at most this often. */
const loadIntervalMinMs = 10_000;
/** A `credential_process` may wait for its user, or hang for ever. */
const loadLimits = { runningMax: 4, waitingMax: 0, callMaxMs: 60_000 };

/** Undefined if neither half is set. @throws {ArchiveError} if only one is, so that a mistake can't select another identity. */
export function keyPairIn(environment: NodeJS.ProcessEnv, place: string): Credentials | undefined {
  const accessKeyId = variableIn(environment, "AWS_ACCESS_KEY_ID");
  const secretAccessKey = variableIn(environment, "AWS_SECRET_ACCESS_KEY");
  const sessionToken = variableIn(environment, "AWS_SESSION_TOKEN");
  if (accessKeyId === undefined && secretAccessKey === undefined) return undefined;
  if (accessKeyId === undefined || secretAccessKey === undefined) {
    const why = `${accessKeyId === undefined ? "AWS_ACCESS_KEY_ID" : "AWS_SECRET_ACCESS_KEY"} is missing or empty`;
    const hint = "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither to use a profile or a role";
    throw new ArchiveError({ why: `Cannot use ${place} without credentials: ${why}`, hint }, "configuration");
  }
  return validated({ accessKeyId, secretAccessKey, ...(sessionToken && { sessionToken }) }, "the environment");
}

/** Refreshes on use, so it has no timer. While the old credentials are valid, no request waits for a refresh. */
export class CredentialCache {
  readonly #source: CredentialSource;
  readonly #notify: (message: string) => void;
  readonly #nowMs: () => number;
  readonly #loads = new BlockingCalls(loadLimits);
  #held:
    | { readonly credentials: Credentials; readonly refreshAtMs: number; readonly usableUntilMs: number }
    | undefined;
  /** The running load, or the result of the last one. */
  #lastLoad: { readonly result: Promise<Credentials>; endedAtMs?: number } | undefined;
  #hurriedAtMs = Number.NEGATIVE_INFINITY;

  constructor(source: CredentialSource, notify: (message: string) => void, nowMs: () => number = Date.now) {
    this.#source = source;
    this.#notify = notify;
    this.#nowMs = nowMs;
  }

  /** @throws {ArchiveError} */
  async get(): Promise<Credentials> {
    const [held, nowMs] = [this.#held, this.#nowMs()];
    if (held === undefined || nowMs >= held.usableUntilMs) return await this.#load();
    if (nowMs >= held.refreshAtMs) void this.#load();
    return held.credentials;
  }

  /** The server says that these credentials have expired, whatever this machine's clock says. */
  forget(credentials: Credentials): void {
    if (this.#held?.credentials !== credentials) return;
    this.#held = undefined;
    // The last load returned these. A source that keeps doing so gets only one extra request in each interval.
    if (this.#lastLoad?.endedAtMs === undefined || Math.abs(this.#nowMs() - this.#hurriedAtMs) < loadIntervalMinMs)
      return;
    this.#hurriedAtMs = this.#nowMs();
    this.#lastLoad = undefined;
  }

  close(): void {
    this.#loads.close();
  }

  #load(): Promise<Credentials> {
    const last = this.#lastLoad;
    // The clock may have been set back.
    if (last && (last.endedAtMs === undefined || Math.abs(this.#nowMs() - last.endedAtMs) < loadIntervalMinMs)) {
      return last.result;
    }
    const load: { result: Promise<Credentials>; endedAtMs?: number } = {
      result: this.#ask().finally(() => {
        load.endedAtMs = this.#nowMs();
      }),
    };
    load.result.catch(({ message }: Error) => {
      // Otherwise requests fail with this error.
      if (this.#held && this.#nowMs() < this.#held.usableUntilMs) this.#notify(`${message} The old ones still work.`);
    });
    this.#lastLoad = load;
    return load.result;
  }

  async #ask(): Promise<Credentials> {
    const { name } = this.#source;
    const loaded = await this.#loads
      .run(() => this.#source.load())
      .catch((error: unknown) => {
        if (!(error instanceof AbandonedError)) throw error;
        throw new ArchiveError({ why: `Cannot get credentials from ${name}: ${error.message}` });
      });
    const credentials = validated(loaded, name);
    const expiresAtMs = credentials.expiration?.getTime() || undefined;
    this.#held =
      expiresAtMs === undefined
        ? { credentials, refreshAtMs: this.#nowMs() + reloadIntervalMs, usableUntilMs: Number.POSITIVE_INFINITY }
        : { credentials, refreshAtMs: expiresAtMs - refreshAheadMs, usableUntilMs: expiresAtMs - expiryMarginMs };
    return credentials;
  }
}

/** A runtime's error for an invalid header quotes the header's value. */
function validated(credentials: Credentials, source: string): Credentials {
  if (/^[ -~]+$/.test(credentials.accessKeyId) && /^[ -~]*$/.test(credentials.sessionToken ?? "")) return credentials;
  const why = "the access key id or the session token is not one line of ASCII";
  throw new ArchiveError(
    { why: `Cannot use the credentials from ${source}: ${why}`, hint: "Correct it" },
    "configuration",
  );
}
