/**
 * A rebuilt catalogue skips this many indexes. A new stream's id is a catalogue index, and must not repeat the id of a
 * stream that was lost without a trace.
 */
export const skippedIndexes = 1000;
