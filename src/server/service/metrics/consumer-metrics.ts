/**
 * The lag of cursors and consumer groups. Only the leader of the system stream `_consumers` reports lag, so each
 * consumer has one series in a cluster.
 * - For streams on this node, the log start and the high watermark come from memory: a scrape loads no log.
 * - For other streams, they come from other nodes. Each scrape queries a limited number of streams. The rest keep their
 *   last known high watermark, so their lag may be understated.
 * @module
 */

import type { Logger } from "pino";
import type { Registry } from "prom-client";
import { waitAtMost } from "../../../base/sleep.ts";
import { skippedOf } from "../../../consumer/backlogs.ts";
import type { Cursors } from "../../../consumer/cursors.ts";
import type { ConsumerGroups } from "../../../consumer/groups.ts";
import type { Clock } from "../../../host/clock.ts";
import { scrapedMetrics } from "../../../metrics/scraped-metrics.ts";
import { TailraceError } from "../../../model/errors.ts";
import { streamLabels } from "../../../model/stream-labels.ts";
import { consumersName } from "../../../model/stream-name.ts";
import { withoutTokenSecrets } from "../../../model/token-secrets.ts";
import { isLeadershipError } from "../../../replica/replica-errors.ts";
import { describe } from "../../../routing/describe.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import type { LocalStream } from "../../../stream/local-stream.ts";
import type { LocalStreams } from "../../../stream/local-streams.ts";
import type { Streams } from "../../../stream/types.ts";

/**
 * Limit on the cursors that get series of their own. The same limit applies to groups. Those with the largest lag are
 * reported.
 */
export const consumerSeriesMax = 100;
/** Limit on the remote streams that one scrape queries. */
const remoteStreamsMax = 100;
/** How long a scrape waits for other nodes before it reports the last known lags. */
const scrapeWaitMaxMs = 1_000;

export interface ConsumerSources {
  readonly cursors: Pick<Cursors, "list">;
  readonly groups: Pick<ConsumerGroups, "list">;
  readonly local: Pick<LocalStreams, "peek" | "resident" | "list" | "catalogue">;
  /** Unlike `local`, this can also query streams whose logs are on other nodes. */
  readonly served: Pick<Streams<ServedStream>, "get">;
  readonly clock: Pick<Clock, "after">;
  readonly logger: Logger;
}

export function registerConsumerMetrics(registry: Registry, sources: ConsumerSources): void {
  const { gauges } = scrapedMetrics(registry);
  const lags = new ConsumerLags(sources);
  // Earlier releases accepted a pasted token as a name.
  const cursorHelp = "Records between a cursor and the end of its stream, for the cursors with the largest lag";
  gauges("tailrace_cursor_lag_records", cursorHelp, ["stream", "cursor"], async () =>
    (await lags.scrape()).cursors.map(({ stream, name, lag }) => [{ stream, cursor: withoutTokenSecrets(name) }, lag]),
  );
  const groupHelp = "Records that a consumer group has not acknowledged, for the groups with the largest lag";
  gauges("tailrace_consumer_group_lag_records", groupHelp, ["stream", "group"], async () =>
    (await lags.scrape()).groups.map(({ stream, name, lag }) => [{ stream, group: withoutTokenSecrets(name) }, lag]),
  );
  const delayedHelp = "Records that a consumer group has set aside until they are due, for the groups with the most";
  gauges("tailrace_consumer_group_delayed_records", delayedHelp, ["stream", "group"], async () =>
    (await lags.scrape()).delaying.map(({ stream, name, delayed }) => [
      { stream, group: withoutTokenSecrets(name) },
      delayed,
    ]),
  );
}

/** A cursor or a consumer group. */
interface Consumer {
  readonly streamId: number;
  readonly stream: string;
  readonly name: string;
  /** The first offset that the consumer has not read or leased. */
  readonly offset: number;
  /** The number of unacknowledged records below `offset`. */
  readonly open: number;
}

interface Group extends Consumer {
  readonly delayed: number;
}

interface Lags {
  readonly cursors: readonly (Consumer & { readonly lag: number })[];
  readonly groups: readonly (Consumer & { readonly lag: number })[];
  /** The groups with the most delayed records. */
  readonly delaying: readonly Group[];
}

interface Ends {
  readonly logStart: number;
  readonly highWatermark: number;
}

class ConsumerLags {
  readonly #sources: ConsumerSources;
  #cursors: readonly Consumer[] = [];
  #groups: readonly Group[] = [];
  /**
   * The log start and high watermark of the streams that have consumers but no replica on this node, by stream id. The
   * least recently queried stream comes first.
   */
  readonly #remote = new Map<number, Ends | undefined>();
  #refreshing: Promise<void> | undefined;
  #scraping: Promise<Lags> | undefined;

  constructor(sources: ConsumerSources) {
    this.#sources = sources;
  }

  /** Concurrent callers share one result. Never rejects, so that a failure here can't hide the other metrics. */
  scrape(): Promise<Lags> {
    this.#scraping ??= this.#scrape().finally(() => {
      this.#scraping = undefined;
    });
    return this.#scraping;
  }

  async #scrape(): Promise<Lags> {
    this.#refreshing ??= this.#refresh()
      .catch((error: unknown) => this.#failed(error))
      .finally(() => {
        this.#refreshing = undefined;
      });
    await waitAtMost(this.#sources.clock, this.#refreshing, scrapeWaitMaxMs);
    const delaying = this.#labelled(this.#groups.toSorted((a, b) => b.delayed - a.delayed));
    return { cursors: this.#largestLags(this.#cursors), groups: this.#largestLags(this.#groups), delaying };
  }

  async #refresh(): Promise<void> {
    const { local, cursors, groups } = this.#sources;
    const [log] = local.list({ prefix: consumersName, limit: 1 }).streams;
    if (log === undefined || !isLedHere(log)) {
      this.#forget();
      return;
    }
    const all = { after: "", limit: Number.POSITIVE_INFINITY, isShown: () => true };
    const [ofCursors, ofGroups] = await Promise.all([cursors.list(log, all), groups.list(log, all)]);
    this.#cursors = ofCursors.items.map(({ streamId, stream, name, offset }) => {
      return { streamId, stream, name, offset, open: 0 };
    });
    this.#groups = ofGroups.items.map((group) => {
      const { streamId, stream, name, nextOffset, open, delayed } = group;
      return { streamId, stream, name, offset: nextOffset, open: open.length + skippedOf(group), delayed };
    });
    await this.#askOtherNodes();
  }

  async #askOtherNodes(): Promise<void> {
    const { local, served } = this.#sources;
    const names = new Map<number, string>();
    for (const { streamId, stream } of [...this.#cursors, ...this.#groups]) {
      if (local.peek(streamId) === undefined) names.set(streamId, stream);
    }
    for (const id of this.#remote.keys()) if (!names.has(id)) this.#remote.delete(id);
    const unknown = [...names.keys()].filter((id) => !this.#remote.has(id));
    const ask = async (id: number) => {
      const last = this.#remote.get(id);
      this.#remote.delete(id);
      this.#remote.set(id, last);
      const { logStart, highWatermark } = await describe(served.get(names.get(id) ?? "", id));
      this.#remote.set(id, { logStart: Number(logStart), highWatermark: Number(highWatermark) });
    };
    // A stream whose nodes don't respond keeps its last known log start and high watermark.
    await Promise.allSettled([...unknown, ...this.#remote.keys()].slice(0, remoteStreamsMax).map(ask));
  }

  #largestLags(consumers: readonly Consumer[]): Lags["cursors"] {
    const lags = consumers.flatMap((consumer) => {
      const ends = this.#endsOf(consumer.streamId);
      if (ends === undefined) return [];
      const unread = Math.max(ends.highWatermark - Math.max(consumer.offset, ends.logStart), 0);
      return [{ ...consumer, lag: consumer.open + unread }];
    });
    return this.#labelled(lags.sort((a, b) => b.lag - a.lag));
  }

  /** Users also choose the names of their consumers, so the worst one stands for all that share a stream label. */
  #labelled<T extends Consumer>(worstFirst: readonly T[]): T[] {
    const labelOf = streamLabels(this.#sources.local.catalogue.facts);
    const series = new Map<string, T>();
    for (const consumer of worstFirst) {
      if (series.size === consumerSeriesMax) break;
      const stream = labelOf(consumer.stream);
      const name = stream === consumer.stream ? consumer.name : "*";
      const key = `${stream} ${name}`;
      if (!series.has(key)) series.set(key, { ...consumer, stream, name });
    }
    return [...series.values()];
  }

  /** Undefined if the stream was deleted, or no node has reported its offsets yet. */
  #endsOf(streamId: number): Ends | undefined {
    const { local } = this.#sources;
    if (local.catalogue.peek(streamId) === undefined) return undefined;
    const copy = local.peek(streamId);
    if (copy === undefined) return this.#remote.get(streamId);
    const log = local.resident(streamId)?.log;
    // If the log isn't loaded, use the offset where its files begin. That offset misses a trim in the first segment.
    return { logStart: log?.isLoaded ? log.logStart : copy.baseOffset, highWatermark: copy.commit.offset };
  }

  #failed(error: unknown): void {
    this.#forget();
    if (error instanceof TailraceError || isLeadershipError(error)) return;
    this.#sources.logger.warn({ err: error }, "Cannot collect the lag metrics of cursors and consumer groups");
  }

  #forget(): void {
    this.#cursors = [];
    this.#groups = [];
    this.#remote.clear();
  }
}

/** A sole voter counts as the leader even before an election, because it elects itself only on demand. */
function isLedHere({ log }: LocalStream): boolean {
  if (log.replica === undefined) return false;
  const { kind } = log.replica.status.leadership;
  return kind === "here" || (kind === "unknown" && log.stored.nodes.length <= 1);
}
