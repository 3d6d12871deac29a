/**
 * The sizes at which a node begins to save memory on idle streams. They are no settings: only tests change them.
 * @module
 */

export interface Thresholds {
  /** The creation of one more stream is the first use of `many_streams`. System streams don't count. */
  readonly fewStreamsMax: number;
  /** The creation of one more stream is the first use of `packed_streams`: older releases would reject it. */
  readonly formerStreamsMax: number;
  /** Above this many streams with objects, a node drops the objects of the idle ones, and leaders don't linger. */
  readonly residentMax: number;
  /** With `packed_streams`, the sender works on at most this many pairs of stream and subscription at once. */
  readonly pushPairsMax: number;
  /** A stream keeps its objects for at least this long after a use. */
  readonly residentMinMs: number;
  /** A pass creates or removes at most this many logs at once, and so do the changes of the catalogue. */
  readonly logsAtOnceMax: number;
  /** The size of a page of the catalogue. A page has at least one entry. */
  readonly pageMaxBytes: number;
  /** The size at which a segment of `_meta` rolls is a multiple of this. */
  readonly metaSegmentBytes: number;
}

export const defaultThresholds: Thresholds = {
  fewStreamsMax: 10_000,
  formerStreamsMax: 10_000,
  residentMax: 10_000,
  residentMinMs: 250,
  logsAtOnceMax: 256,
  pageMaxBytes: 256 << 10,
  pushPairsMax: 200_000,
  metaSegmentBytes: 4 << 20,
};

/** The defaults of these `LogSettings`. */
export const defaultLogThresholds = { packAtLogs: Number.POSITIVE_INFINITY, unusedLogsMax: 1_024 };
