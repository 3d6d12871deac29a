/**
 * The creations of streams that the catalogue's leader has under way, and the limits on them.
 * @module
 */

import { catalogueMaxBytes } from "../catalogue/entries.ts";
import type { Clock } from "../host/clock.ts";
import { limitExceeded } from "../model/errors.ts";
import { draftLifetime } from "../model/fork.ts";
import { limitName } from "../model/limits.ts";
import { isSystemName } from "../model/stream-name.ts";
import { type StreamSettings, settingsInUse } from "../model/stream-settings.ts";
import type { Thresholds } from "../model/thresholds.ts";
import type { NewStream } from "../replica/replicas.ts";
import { emptyState } from "../replica/types.ts";
import { featuresOf, type GatedFeature } from "../wire/features.ts";
import { type StreamCapacity, setLimit } from "./capacity.ts";
import { CreationRate } from "./creation-rate.ts";
import type { LocalStream } from "./local-stream.ts";
import type { MetaLog } from "./meta-log.ts";
import { expiresInThePast, explainNoSpace, streamNotFound } from "./stream-errors.ts";
import type { StreamContext } from "./stream-log.ts";
import type { CreationWishes, NewDraft, Requester } from "./types.ts";

/** The usual size of a compact entry without its name. An estimate for creations that are not in the catalogue yet. */
const usualEntryBytes = 16;

interface Creation {
  readonly settings: StreamSettings;
  readonly stream: Promise<LocalStream>;
}

interface Origin extends Pick<CreationWishes, "writerAt" | "startOffset"> {
  readonly draft?: NewDraft;
}

/** The streams that exist. */
interface Existing {
  /** Without system streams. */
  count(): number;
  named(name: string): LocalStream | undefined;
  readonly thresholds: Thresholds;
  readonly capacity: Pick<StreamCapacity, "limit"> | undefined;
}

export class Creations {
  readonly #meta: MetaLog;
  readonly #context: StreamContext;
  readonly #streams: Existing;
  readonly #rate: CreationRate;
  /** By name. */
  readonly #running = new Map<string, Creation>();
  /** The placements of the creations that are not committed yet. */
  readonly #placed = new Set<NewStream>();

  constructor(meta: MetaLog, context: StreamContext, clock: Clock, streams: Existing) {
    this.#meta = meta;
    this.#context = context;
    this.#streams = streams;
    this.#rate = new CreationRate(context.limits.streamCreationsMaxPerS, clock);
  }

  get(name: string): Creation | undefined {
    return this.#running.get(name);
  }

  /** Checks the limits, then begins the creation. System streams are exempt, and call `begin` directly. */
  start(name: string, settings: StreamSettings, requester: Requester | undefined, origin: Origin): Creation {
    const { streamsMax, hint } = this.#streams.capacity?.limit() ?? setLimit(this.#context.limits.streamsMax);
    const what = cannotCreate(name);
    const facts = { stream: name, fate: "nothing_written" } as const;
    const { expiresAt } = settings;
    const nowMicros = this.#context.time.now()?.earliestMicros ?? 0;
    if (expiresAt > 0 && expiresAt <= nowMicros) throw expiresInThePast(name, expiresAt);
    if (this.#streams.count() + this.#running.size >= streamsMax) {
      throw limitExceeded(what, { name: limitName("streamsMax"), value: streamsMax }, hint, facts);
    }
    this.#context.usage.check(0, "create", name);
    this.#context.quotas.checkCreation(name, (prefix) => this.#othersUnder(prefix, name));
    if (requester !== undefined) {
      const client = requester.subject ?? requester.address;
      const hasWriterTimeout = settings.writerTimeoutS > 0;
      const stream = { name, client, hasWriterTimeout, openEnd: () => this.#openEnd(name) };
      this.#context.admission?.check(stream, this.#running.size);
      this.#rate.take(client, name);
      this.#context.admission?.admit(stream);
    }
    return this.begin(name, settings, origin);
  }

  begin(name: string, settings: StreamSettings, origin: Origin = {}): Creation {
    const stream = this.#create(name, settings, origin).finally(() => this.#running.delete(name));
    const creation = { settings, stream };
    this.#running.set(name, creation);
    return creation;
  }

  /** See `NewStream.openEnd` in `admission.ts`. */
  #openEnd(name: string): number | undefined {
    if (this.#running.has(name)) return 0;
    const log = this.#streams.named(name)?.log;
    if (log === undefined || log.isClosed) return undefined;
    return log.replica?.storage.durableEnd.offset ?? (this.#context.logs.holds(log.stored) ? 0 : undefined);
  }

  /** The other creations under a prefix that may still be committed, including those of an earlier leader. */
  #othersUnder(prefix: string, own: string): number {
    const names = [...this.#running.keys(), ...this.#meta.catalogue.uncommittedNames()];
    return new Set(names.filter((name) => name.startsWith(prefix) && name !== own && !this.#streams.named(name))).size;
  }

  /** The features whose first use is the creation of one more stream: the releases without them would reject it. */
  #gatesOf(name: string): { feature: GatedFeature; action: string }[] {
    const { fewStreamsMax, formerStreamsMax } = this.#streams.thresholds;
    const { catalogue } = this.#meta;
    const count = this.#streams.count() + this.#running.size;
    const bytes = catalogue.streamBytes + this.#running.size * (name.length + usualEntryBytes);
    const beyond = (streamsMax: number) => count >= streamsMax && `make more than ${streamsMax} streams`;
    const beyondBytes = bytes >= catalogueMaxBytes && `make the list of streams larger than ${catalogueMaxBytes} bytes`;
    const packs = beyond(formerStreamsMax) || beyondBytes;
    const gates = [
      { feature: "many_streams", effect: beyond(fewStreamsMax) || packs },
      { feature: "packed_streams", effect: packs },
    ] as const;
    return gates
      .filter(({ feature, effect }) => effect && !catalogue.uses(feature))
      .map(({ feature, effect }) => ({ feature, action: `${cannotCreate(name)}, which would ${effect}` }));
  }

  async #create(name: string, settings: StreamSettings, origin: Origin): Promise<LocalStream> {
    const { draft, writerAt, startOffset = 0 } = origin;
    const gates = isSystemName(name) ? [] : this.#gatesOf(name);
    for (const feature of featuresOf(settingsInUse(settings)))
      await this.#context.useFeature(feature, cannotCreate(name));
    if (draft) await this.#context.useFeature("forks", cannotCreate(name));
    if (startOffset > 0) await this.#context.useFeature("start_offsets", cannotCreate(name));
    // rule many-streams-needs-the-gate: an older node can't follow that many streams
    for (const { feature, action } of gates) await this.#context.useFeature(feature, action);
    const logStart = draft?.fork.startOffset ?? startOffset;
    const state = { name, settings: { version: 1, ...settings }, ...emptyState, logStart };
    const placed = this.#context.logs.describeNew(state, logStart, [...this.#placed], writerAt);
    // The catalogue's entry precedes the log. If the journal rejected only the log, an unusable stream would remain.
    const counts = { existing: this.#meta.catalogue.size, pending: this.#placed.size };
    if (!isSystemName(name)) this.#context.logs.checkRoom(placed, counts);
    this.#placed.add(placed);
    try {
      const nowMicros = this.#context.time.now()?.latestMicros;
      const lifetime = draft ? draftLifetime(nowMicros) : this.#context.quotas.boundsOf(name).lifetime(name, settings);
      const id = await this.#meta.append({
        kind: "created",
        ...placed,
        ...(lifetime && { lifetime }),
        ...(draft && { fork: draft.fork }),
      });
      // Find the stream by name, not by `id`: another leader may have created a stream of that name first.
      const stream = this.#streams.named(name);
      if (stream === undefined) throw streamNotFound(name, `it was deleted (its id was ${id})`);
      return stream;
    } catch (error) {
      throw explainNoSpace(error, cannotCreate(name), { stream: name });
    } finally {
      this.#placed.delete(placed);
    }
  }
}

export function cannotCreate(name: string): string {
  return `Cannot create stream "${name}"`;
}
