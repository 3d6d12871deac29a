/**
 * `tailrace copy`. Decides which streams to copy when, and which failures to outlast. A follower polls the list of
 * streams, and reads only those that have changed, because a read renews an idle lifetime.
 * @module
 */
import { setMaxListeners } from "node:events";
import { Code } from "@connectrpc/connect";
import { concurrently } from "../../base/concurrently.ts";
import { tlsProblem } from "../../base/http2-errors.ts";
import { Semaphore } from "../../base/semaphore.ts";
import { counted, formatBytes, formatCount } from "../../base/units.ts";
import { hasTooManyOpen, isDiskFull } from "../../client/common/errors.ts";
import { backoffMs, patientTriesMax, pause, retryDelays } from "../../client/common/retry.ts";
import { type Stream, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { pagesOf } from "../common/connection.ts";
import { givenCredentials } from "../common/credentials.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { sentences, whatFailed } from "../common/failure.ts";
import { notice } from "../common/notice.ts";
import type { Addresses } from "../common/options.ts";
import { printResult } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { originInFence } from "./fence.ts";
import { hasReason, openSource, Side, SideError, type SourceFlags } from "./side.ts";
import { StreamCopy } from "./stream-copy.ts";
import { type CopyContext, findTarget, setFence } from "./target.ts";

interface CopyOptions extends ClientOptions, SourceFlags {
  readonly from?: Addresses;
  readonly follow?: boolean;
  readonly release?: boolean;
  readonly quiet?: boolean;
}

/** Concurrent creations share their commits, which halves the cost of a small stream. */
const streamsAtOnce = 64;
/** Each holds two reads and a snapshot in memory. */
const largeStreamsAtOnce = 16;
const pollMinMs = 1_000;
/** A list's duration includes its waits for the copy and for an outage. */
const pollMaxMs = 10_000;
/** With very many streams, that limit grows with their number. */
const pollMaxMsPerStream = 0.1;
/** A list of the target only finds deleted copies, which are rare. So it gets one page in this time. */
const targetPageEveryMs = 5_000;
/** A follower tries a stopped stream again after pauses that double up to this length. */
const stoppedPauseMaxMs = 300_000;
/** A failed try keeps its slot for this long, which limits the calls to a cluster that is down. */
const failedTryMinMs = 100;
const outageNoticeEveryMs = 30_000;
const progressEveryMs = { once: 2_000, following: 10_000 };

/** Resolves with the exit code. */
export async function copy(pattern: string, options: CopyOptions): Promise<number> {
  exitOnSignals();
  const source = options.from && (await openSource(options.from, options));
  const target = new Side("target", options.server, givenCredentials());
  const retries = new Retries(options.follow === true);
  try {
    if (source) return await new Run(pattern, { source, target, retries }, options).toEnd();
    const copies: Fenced[] = [];
    for await (const streams of listed(target, pattern, retries)) {
      const latest = await concurrently(streams, streamsAtOnce, ({ name }) =>
        retries.run(() => findTarget(target, name)),
      );
      for (const stream of latest)
        if (stream && originInFence(stream)) copies.push({ name: stream.name, id: stream.id });
    }
    await release(target, copies, retries);
    await printResult(options, { released: copies.length }, `released ${counted(copies.length, "stream")}`);
    return exitCodes.ok;
  } finally {
    retries.end();
    source?.close();
    target.close();
  }
}

type Fenced = Pick<Stream, "name" | "id">;

/** A failed page is retried by itself, so that a long list needn't start again. */
async function* listed(side: Side, pattern: string, retries: Retries, pauseMs = 0): AsyncGenerator<Stream[]> {
  const page = (token: string) => retries.run(() => side.list(pattern, token), { isUrgent: true });
  for await (const { streams, nextPageToken } of pagesOf(page)) {
    yield streams;
    if (pauseMs > 0 && nextPageToken !== "") await pause(pauseMs, retries.ended);
  }
}

async function release(target: Side, copies: readonly Fenced[], retries: Retries): Promise<void> {
  await concurrently(copies, streamsAtOnce, (stream) =>
    retries
      .run(() => setFence(target, stream, new Uint8Array(0)))
      .catch((error: unknown) => {
        if (!hasReason(error, "STREAM_NOT_FOUND", "STREAM_REPLACED")) throw error;
      }),
  );
}

interface Job {
  readonly copy: StreamCopy;
  /** The state of the source at the last try. */
  tried?: SourceState;
  /** Undefined if the last list of the source could not describe the stream. A follower then waits. */
  sourceEnd?: bigint | undefined;
  running?: Promise<void> | undefined;
  /** Whether the last list of the target had the stream. */
  hadTarget?: boolean;
  stopped?: { readonly message: string; readonly sinceMs: number; readonly retryAtMs: number } | undefined;
}

interface SourceState {
  /** Changes with anything in the stream's log, even with an election. */
  readonly log: string;
  readonly keptUntilS: bigint | undefined;
}

class Run {
  readonly #pattern: string;
  readonly #options: CopyOptions;
  readonly #retries: Retries;
  readonly #context: CopyContext;
  readonly #jobs = new Map<string, Job>();
  /** What remains of the jobs that a single pass has finished. */
  readonly #ended = { complete: 0, failed: 0, fenced: [] as Fenced[] };
  /** Until then, the counts cover only a part of the streams. */
  #isListed = false;
  /** Ends the whole command. */
  #fail: (error: unknown) => void = () => {};

  constructor(
    pattern: string,
    { source, target, retries }: { source: Side; target: Side; retries: Retries },
    options: CopyOptions,
  ) {
    this.#pattern = pattern;
    this.#options = options;
    this.#retries = retries;
    const shown = new Set<string>();
    const differs = (name: string, how: string) => {
      if (!shown.has(how)) notice(sentences(`the copy of "${name}" ${how}`, "Further such streams are not named"));
      shown.add(how);
    };
    const [follows, releases] = [options.follow === true, options.release === true];
    const largeStreams = new Semaphore(largeStreamsAtOnce);
    this.#context = { source, target, follows, releases, largeStreams, differs, copied: { records: 0, bytes: 0 } };
  }

  async toEnd(): Promise<number> {
    const { target, follows, releases, copied } = this.#context;
    let shown = "";
    const showProgress = () => {
      const line = this.#progress();
      if (!this.#options.quiet && this.#jobs.size > 0 && (line !== shown || !follows)) notice(line);
      shown = line;
    };
    const timer = setInterval(showProgress, follows ? progressEveryMs.following : progressEveryMs.once);
    await new Promise<void>((resolve, reject) => {
      this.#fail = reject;
      this.#copyAll().then(resolve, reject);
      if (follows) this.#watchTarget().catch(reject);
    }).finally(() => clearInterval(timer));

    const { complete, failed, fenced } = this.#ended;
    // If some streams were released, the source could not stay in use until the others are complete.
    const released = failed === 0 ? fenced : [];
    await release(target, released, this.#retries);
    const facts = { streams: complete, ...copied, failed, released: released.length };
    const text = `copied ${this.#amount()}: ${counted(facts.streams, "stream")} complete, ${formatCount(facts.released)} released`;
    await printResult(this.#options, facts, text);
    if (failed > 0)
      throw new CommandError(
        `could not copy ${counted(failed, "stream")}. Correct the faults above, then run the command again.`,
      );
    if (!releases && !this.#options.quiet)
      notice("the copies are fenced. To let applications write to them, run the command with --release");
    return exitCodes.ok;
  }

  async #copyAll(): Promise<void> {
    const { source, follows } = this.#context;
    const prefix = this.#pattern.endsWith("*") ? this.#pattern.slice(0, -1) : undefined;
    if (prefix !== undefined && (await this.#retries.run(() => source.mayViewAll(prefix))) === false) {
      const why = `you may not read all of ${this.#pattern} at the source, so streams could be left out`;
      throw new CommandError(`${why}. Use a narrower pattern, or other credentials.`);
    }
    for (let isFirst = true; !this.#retries.ended.aborted; isFirst = false) {
      const beganMs = performance.now();
      const names = new Set<string>();
      let count = 0;
      let earlierPagesBegun = Promise.resolve();
      for await (const streams of listed(source, this.#pattern, this.#retries)) {
        count += streams.length;
        for (const stream of streams) this.#startIfChanged(stream);
        // Waiting jobs take memory, so the list stays one page ahead of the copy.
        await earlierPagesBegun;
        earlierPagesBegun = this.#retries.allBegun();
        if (follows) for (const { name } of streams) names.add(name);
        else this.#countEnded();
      }
      this.#isListed = true;
      if (count === 0 && isFirst) {
        const why = `the source has no stream that matches ${this.#pattern}, and that you may view`;
        if (!follows) throw new CommandError(`${why}.`, exitCodes.notFound);
        notice(`${why}. Waiting`);
      }
      if (!follows) {
        for (const { running } of this.#jobs.values()) await running;
        return this.#countEnded();
      }
      for (const [name, job] of this.#jobs) if (!names.has(name) && !job.running) this.#jobs.delete(name);
      // The source gets as long a rest as the list has taken.
      const restMaxMs = Math.max(pollMaxMs, count * pollMaxMsPerStream);
      await pause(Math.min(Math.max(pollMinMs, performance.now() - beganMs), restMaxMs), this.#retries.ended);
    }
  }

  #countEnded(): void {
    for (const [name, job] of this.#jobs) {
      if (job.running) continue;
      this.#jobs.delete(name);
      this.#ended[job.stopped ? "failed" : "complete"] += 1;
      const { targetId: id } = job.copy;
      if (id !== undefined && this.#context.releases) this.#ended.fenced.push({ name, id });
    }
  }

  /** Otherwise a copy that was deleted at the target would be missing until its source changes. */
  async #watchTarget(): Promise<void> {
    const { ended } = this.#retries;
    while (!ended.aborted) {
      const idle = [...this.#jobs.values()].filter(({ running }) => !running);
      if (idle.length > 0) await this.#forgetDeletedCopies(idle);
      await pause(idle.length > 0 ? targetPageEveryMs : pollMinMs, ended);
    }
  }

  async #forgetDeletedCopies(idle: readonly Job[]): Promise<void> {
    const names = new Set<string>();
    try {
      for await (const streams of listed(this.#context.target, this.#pattern, this.#retries, targetPageEveryMs))
        for (const { name } of streams) names.add(name);
    } catch (error) {
      if (!hasReason(error, "STREAM_NOT_FOUND")) throw error;
    }
    for (const job of idle) {
      const { name, targetId } = job.copy;
      if (job.running || this.#jobs.get(name) !== job) continue;
      if (!names.has(name) && (targetId !== undefined || job.hadTarget)) {
        if (job.stopped) notice(`copying "${name}" again`);
        this.#jobs.delete(name);
      }
      job.hadTarget = names.has(name);
    }
  }

  #startIfChanged(stream: Stream): void {
    const { name, highWatermark, state } = stream;
    const job = this.#jobs.get(name) ?? { copy: new StreamCopy(this.#context, name) };
    this.#jobs.set(name, job);
    job.sourceEnd = state === StreamState.UNAVAILABLE ? undefined : highWatermark;
    if (job.sourceEnd === undefined && this.#context.follows) return;
    if (job.running || !isDue(job, stream)) return;
    job.tried = stateOf(stream);
    job.running = this.#catchUp(job, isBrief(stream) ? new Uint8Array(stream.digest) : undefined)
      .catch(this.#fail)
      .finally(() => {
        job.running = undefined;
      });
  }

  async #catchUp(job: Job, latestDigest: Uint8Array | undefined): Promise<void> {
    const { copy } = job;
    try {
      // With a target, a try may read the source. Repeated tries would keep an idle stream from expiring.
      const idle = job.stopped && job.hadTarget !== false && (await this.#retries.run(() => copy.sourceIfIdle()));
      const source = idle || (await this.#retries.run(() => copy.catchUp(latestDigest), { progress: () => copy.end }));
      // The replica that describes the stream may lag behind the one that has listed it.
      job.tried = stateOf(source);
      job.sourceEnd ??= source.highWatermark;
      if (idle) return;
      if (job.stopped) notice(`copying "${copy.name}" again`);
      job.stopped = undefined;
    } catch (error) {
      if (!(error instanceof CommandError) || concernsAll(error)) throw error;
      const message = `cannot copy "${copy.name}": ${error.message}`;
      if (!this.#pattern.endsWith("*")) throw new CommandError(message, error.exitCode);
      if (hasReason(error, "STREAM_NOT_FOUND") && error.role === "source") {
        notice(`"${copy.name}" was deleted at the source, so its copy may be incomplete or missing`);
        return void this.#jobs.delete(copy.name);
      }
      if (job.stopped?.message !== message) notice(message);
      const nowMs = performance.now();
      const sinceMs = job.stopped?.sinceMs ?? nowMs;
      job.stopped = { message, sinceMs, retryAtMs: nowMs + Math.min(nowMs - sinceMs, stoppedPauseMaxMs) };
    }
  }

  #amount(): string {
    const { records, bytes } = this.#context.copied;
    return `${counted(records, "record")} (${formatBytes(bytes)})`;
  }

  #progress(): string {
    const jobs = [...this.#jobs.values()];
    const behind = jobs.filter(({ running, sourceEnd, stopped }) => (running || sourceEnd === undefined) && !stopped);
    const unavailable = behind.filter(({ sourceEnd }) => sourceEnd === undefined).length;
    const left = behind.reduce((sum, { copy, sourceEnd = 0n }) => sum + Math.max(Number(sourceEnd - copy.end), 0), 0);
    const { complete, failed } = this.#ended;
    const [total, stopped] = [jobs.length + complete + failed, failed + jobs.filter((job) => job.stopped).length];
    const streams = `${formatCount(total - behind.length - stopped)} of ${counted(total, "stream")} up to date`;
    const counts = `${streams}${stopped > 0 ? `, ${formatCount(stopped)} stopped` : ""}`;
    if (!this.#isListed) return `copied ${this.#amount()}: ${counts}, and more are being listed`;
    if (unavailable > 0)
      return `copied ${this.#amount()}: ${counts}, ${formatCount(unavailable)} unavailable at the source`;
    return `copied ${this.#amount()}, up to ${formatCount(left)} to go: ${counts}`;
  }
}

function isDue({ copy, tried, stopped, hadTarget }: Job, stream: Stream): boolean {
  const { log, keptUntilS } = stateOf(stream);
  if (!stopped) return log !== tried?.log || keptUntilS !== tried.keptUntilS;
  if (log === tried?.log && copy.idleContent !== undefined && hadTarget !== false) return false;
  return performance.now() >= stopped.retryAtMs;
}

function isBrief({ settings }: Stream): boolean {
  return settings === undefined;
}

/** Uses only the fields of a brief description. */
function stateOf({ id, highWatermark, digest, keptUntil }: Stream): SourceState {
  return { log: [id, highWatermark, Buffer.from(digest).toString("base64")].join(), keptUntilS: keptUntil?.seconds };
}

/** Whether the other streams would fail in the same way. */
function concernsAll(error: CommandError): boolean {
  if (!(error instanceof SideError)) return error.exitCode === exitCodes.usage;
  return error.failure.detail === undefined || error.failure.code === Code.Unauthenticated;
}

/** Limits the concurrent tasks, and repeats them after a failure that may pass: for a minute, or forever in a follower. */
class Retries {
  readonly #follows: boolean;
  readonly #slots = new Semaphore(streamsAtOnce);
  readonly #ended = new AbortController();
  readonly #noticedAtMs = { source: Number.NEGATIVE_INFINITY, target: Number.NEGATIVE_INFINITY };

  constructor(follows: boolean) {
    this.#follows = follows;
    // Each waiting stream listens for the end.
    setMaxListeners(0, this.#ended.signal);
  }

  get ended(): AbortSignal {
    return this.#ended.signal;
  }

  /**
   * @param options.progress The minute starts again when its result changes.
   * @param options.isUrgent The task needs no slot.
   */
  async run<T>(task: () => Promise<T>, { progress = (): bigint => 0n, isUrgent = false } = {}): Promise<T> {
    let delayAfter = retryDelays(patientTriesMax);
    for (let failedTries = 0; ; failedTries++) {
      const before = progress();
      let delayMs: number | undefined;
      if (!isUrgent) await this.#slots.acquire();
      try {
        this.ended.throwIfAborted();
        return await task();
      } catch (error) {
        if (!(error instanceof SideError) || !this.#mayPass(error)) throw error;
        if (progress() !== before) [failedTries, delayAfter] = [0, retryDelays(patientTriesMax)];
        delayMs = this.#follows
          ? Math.max(backoffMs(failedTries), error.failure.retryAfterMs)
          : delayAfter(error.failure);
        if (delayMs === undefined) throw error;
        this.#noticeOutage(error);
        await pause(failedTryMinMs, this.ended);
      } finally {
        if (!isUrgent) this.#slots.release();
      }
      await pause(delayMs, this.ended);
    }
  }

  /** Resolves when each task that now waits for a slot has got one. */
  async allBegun(): Promise<void> {
    await this.#slots.acquire();
    this.#slots.release();
  }

  end(): void {
    this.#ended.abort();
  }

  #mayPass({ role, failure, isFirstContact }: SideError): boolean {
    // Once TLS has worked, its failure may pass when a certificate is renewed.
    if (isFirstContact && (tlsProblem(failure) ?? "closed") !== "closed") return false;
    // A follower may start before the nodes.
    if (isFirstContact && failure.kind === "unreachable" && !this.#follows) return false;
    if (failure.isWorthATry || hasTooManyOpen(failure) || (this.#follows && isDiskFull(failure))) return true;
    // A late append or another run has changed the target. The next try examines it again.
    return role === "target" && failure.reason === "OFFSET_TAKEN";
  }

  #noticeOutage({ role, failure }: SideError): void {
    const nowMs = performance.now();
    if (nowMs < this.#noticedAtMs[role] + outageNoticeEveryMs) return;
    this.#noticedAtMs[role] = nowMs;
    notice(sentences(`at the ${role}: ${whatFailed(failure)}`, "Trying again"));
  }
}
