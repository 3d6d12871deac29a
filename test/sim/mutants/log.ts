import type { Mutants } from "./runner.ts";

/** Mutants of the log. Each breaks one rule. */
export const log: Mutants = {
  simulator: "log",
  calm: "test/sim/executions-calm.quick.test.ts > without faults, no rule is needed",
  mutants: [
    // The journal's index.
    {
      broken: "startup replays the journal after a clean stop",
      rule: "index-saves-replay",
      instead: "const indexed = undefined;",
      fails: "test/sim/executions-index.quick.test.ts > a start reads one frame, and finds every batch",
    },
    {
      broken: "an index is trusted although the journal has newer frames",
      rule: "index-matches-journal",
      instead: "",
      fails: "test/sim/executions-index.quick.test.ts > an index left behind by another version is ignored",
      runs: { seeds: 1000 },
    },
    {
      broken: "the index is not removed before new frames are written",
      rule: "remove-index-before-writing",
      instead: "",
      fails: "test/sim/executions-index.quick.test.ts > the index can't hide frames after lost ones",
    },
    {
      broken: "a removed index comes back after a power cut",
      rule: "sync-removed-index",
      instead: "",
      fails: "test/sim/executions-index.quick.test.ts > the index can't hide frames after lost ones",
    },
    {
      broken: "a node that has found corruption writes an index",
      rule: "no-index-with-corruption",
      instead: "if (!stopped) return;",
      fails: "test/sim/executions-index.quick.test.ts > a read finds it, and the next start replays the journal",
    },
    {
      broken: "a flush trusts the headers in the journal",
      rule: "check-flushed-headers",
      instead: "",
      fails: "test/sim/executions-index.quick.test.ts > a flush fails on a corrupt header, and writes nothing",
    },
    // The table of logs.
    {
      broken: "a record of a packed log is written without its state",
      rule: "list-before-record",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > is listed before its vote",
    },
    {
      broken: "a packed log accepts appends without being listed",
      rule: "list-before-append",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > is listed before an append",
    },
    {
      broken: "a packed log gets a new folder without being listed",
      rule: "list-before-change",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > is listed before it is replaced",
    },
    {
      broken: "the journal names a table that is not synced",
      rule: "sync-table",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > keeps its state and its files",
    },
    {
      broken: "the journal names a table whose name is not synced",
      rule: "sync-table-name",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > is durable as soon as the journal names it",
    },
    {
      broken: "a new table overwrites the one in force",
      rule: "new-table-number",
      instead: "const number = 1;",
      fails: "test/sim/executions-packing.test.ts > stays in force until the journal names the next one",
    },
    {
      broken: "a log that has changed is packed",
      rule: "pack-only-unchanged",
      instead: "packed = [...commits.keys()];",
      fails: "test/sim/executions-packing.test.ts > if it changes while the table is written",
    },
    {
      broken: "a change is written as if the log's row were still current",
      rule: "change-cancels-packing",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > lists itself again if it changes during the table's frame",
    },
    {
      broken: "a log is packed while its vote is written",
      rule: "pack-after-saves",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > if its vote waits for the table's frame",
    },
    {
      broken: "a log is packed before its removed files are synced",
      rule: "pack-after-removals",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > before its removed files are synced",
    },
    {
      broken: "a log is packed beside the folder of its previous log",
      rule: "pack-without-leftovers",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > while the folder of its previous log is left",
    },
    {
      broken: "a snapshot omits the deleted rows",
      rule: "snapshot-repeats-gone",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > stays deleted after a snapshot",
    },
    {
      broken: "a new table cancels the deletions since its beginning",
      rule: "gone-outlasts-table",
      instead: "this.#gone = new Set();",
      fails: "test/sim/executions-packing.test.ts > stays deleted although the next table has its row",
    },
    {
      broken: "a deletion voids the row of a log that was created again",
      rule: "creation-cancels-gone",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > can be created and packed again",
    },
    {
      broken: "a snapshot drops the batches of a log that was created again",
      rule: "snapshot-gone-spares-log",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > keeps its unflushed batches",
    },
    {
      broken: "a node starts with a corrupt table",
      rule: "corrupt-table-stops-start",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > stops a start if it is corrupt",
    },
    {
      broken: "a repair keeps the disk id although the table is corrupt",
      rule: "corrupt-table-is-corrupt-journal",
      instead: "const isCorrupt = hasLostFrames;",
      fails: "test/sim/executions-packing.test.ts > stops a start if it is corrupt",
    },
    {
      broken: "the scrub leaves a corrupt table in force",
      rule: "scrub-rewrites-table",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > is rewritten if the scrub finds it corrupt",
    },
    {
      broken: "a start removes the folders of packed logs",
      rule: "row-keeps-folder",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > keeps its state and its files",
    },
    {
      broken: "a start misses that a packed log has no folder",
      rule: "row-needs-folder",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > without a folder is corrupt from the start",
    },
    {
      broken: "a packed log is read without a check of its files",
      rule: "check-before-read",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > with a short segment fails its first read",
    },
    {
      broken: "a packed log is written without a check of its files",
      rule: "check-before-write",
      instead: "await undefined;",
      fails: "test/sim/executions-packing.test.ts > with a short segment fails its first append",
    },
    {
      broken: "the dropped objects of a log accept appends",
      rule: "dropped-log-rejects-use",
      instead: "",
      fails: "test/sim/executions-packing.test.ts > loses its objects once it is detached",
    },
    // Purges.
    {
      broken: "a purge frees files without overwriting them",
      rule: "purge-overwrites-files",
      instead: "below = 0;",
      fails: "test/sim/executions-purge.test.ts > a purge removes deleted batches from every file, for good",
    },
    {
      broken: "a purge doesn't sync its zeros",
      rule: "sync-purged-bytes",
      instead: "",
      fails: "test/sim/executions-purge.test.ts > a purge removes deleted batches from every file, for good",
    },
    {
      broken: "a purge erases the frames that name the newer files before anything else names them",
      rule: "purge-syncs-frame-number",
      instead: "",
      fails: "test/sim/executions-purge.test.ts > a half-erased file doesn't hide the loss of the newer one",
    },
    {
      broken: "a purge overwrites frames that are in use",
      rule: "zero-only-unused-bytes",
      instead: "const usedBytes = file === this.#current ? framesEnd : 0;",
      fails: "test/sim/executions-purge.test.ts > a purge ends while appends keep reusing the files",
    },
    {
      broken: "a purge frees a file that has unflushed batches",
      rule: "purge-keeps-live-batches",
      instead: "journal.free(slot);",
      fails: "test/sim/executions-purge.test.ts > a crash at any step of a purge loses nothing",
    },
    // Truncation.
    {
      broken: "a completed truncation is repeated at the next startup",
      rule: "truncate-once",
      instead: "",
      fails: "test/sim/executions-truncation.quick.test.ts > destroys no later batches when recovery repeats it",
      runs: { seeds: 1000, profile: "cuts" },
    },
    {
      broken: "a flush writes to files that have yet to be truncated",
      rule: "truncate-before-flush",
      instead: "",
      fails: "test/sim/executions-truncation.quick.test.ts > blocks writes to segments until its completion is synced",
      runs: { seeds: 1000, profile: "full" },
    },
    {
      broken: "startup does not finish a truncation that a crash interrupted",
      rule: "finish-truncation",
      instead: "",
      fails:
        "test/sim/executions-truncation.quick.test.ts > is repeated if its record was synced, and the truncated batches stay",
      runs: { seeds: 1000, profile: "cuts" },
    },
    {
      broken: "startup acts on the journal's last frame before that frame is durable",
      rule: "rewrite-last-frame",
      instead: "",
      fails:
        "test/sim/executions-truncation.quick.test.ts > is made durable by recovery before the files are truncated",
      runs: { seeds: 1000 },
    },
    {
      broken: "a truncated segment ends with zeros instead of becoming shorter",
      rule: "shorten-truncated-segment",
      instead:
        "const rest = new Uint8Array(Math.max((await file.size()) - place.position, 0));\nawait file.read(rest, place.position);\nif (rest.some((byte) => byte !== 0)) await file.write([rest.fill(0)], place.position);",
      also: [
        {
          rule: "shorten-recovered-segment",
          instead:
            "const rest = new Uint8Array(sizeBytes - to);\nawait file.read(rest, to);\nif (rest.some((byte) => byte !== 0)) await file.write([rest.fill(0)], to);",
        },
      ],
      fails:
        "test/sim/executions-truncation.quick.test.ts > is repeated by shortening the file, which the page cache can't hide",
      runs: { seeds: 1000, profile: "cuts" },
    },
    {
      broken: "recovery does not journal the ends of logs and the completed truncations",
      rule: "record-recovered-position",
      instead: "",
      also: [{ rule: "record-truncation-done", instead: "" }],
      fails:
        "test/sim/executions-truncation.quick.test.ts > keeps appends made after its repetition through the next recovery",
      runs: { seeds: 1000 },
    },
    {
      broken: "a truncation does not wait for flushes that are in progress",
      rule: "change-idle-log",
      instead: "",
      also: [{ rule: "no-flush-during-change", instead: "" }],
      fails: "test/sim/executions-truncation.quick.test.ts > voids the part of a flush in flight that lies beyond it",
      runs: { seeds: 1000 },
    },
    {
      broken: "a checkpoint that was prepared for the end of the log is still written after the end has moved",
      rule: "drop-prepared-checkpoint",
      instead: "",
      fails:
        "test/sim/executions-truncation.quick.test.ts > discards a pending checkpoint that was prepared for the old end",
      runs: { seeds: 1000 },
    },
    {
      broken: "a truncation does not remove the later segments",
      rule: "remove-truncated-segments",
      instead: "",
      fails: "test/sim/executions-space.quick.test.ts > removes the next segment durably",
    },
    {
      broken: "a segment that a read opened just before a truncation removed it is still used for writes",
      rule: "close-truncated-segments",
      instead: "",
      fails:
        "test/sim/executions-truncation.quick.test.ts > loses no later append, even if a read opens one of the segments just",
    },
    {
      broken: "segments that a truncation removed may come back after a power cut",
      rule: "sync-truncated-folder",
      instead: "",
      fails: "test/sim/executions-space.quick.test.ts > removes the next segment durably",
    },
    {
      broken: "a truncated segment may regain its old length after a power cut",
      rule: "sync-truncated-segment",
      instead: "",
      fails: "test/sim/executions-truncation.quick.test.ts > is durable in the files once it completes",
    },
    {
      broken: "batches are journaled while the log is truncated",
      rule: "no-appends-during-change",
      instead: "if (this.flusher.holdsJournal || this.#queued.isEmpty) return true;",
      fails: "test/sim/executions-space.quick.test.ts > blocks appends until it is durable",
    },
    {
      broken: "a snapshot omits truncations that are in progress",
      rule: "snapshot-has-open-truncation",
      instead: "openTruncation: undefined,",
      fails:
        "test/sim/executions-space.quick.test.ts > stays pending until its files are truncated, whichever journal file",
    },

    // The journal.
    {
      broken: "a journal file begins without a snapshot",
      rule: "file-begins-with-snapshot",
      instead: "const frame = this.#finish(new FrameBuilder(new Uint8Array(frameHeader.border)), FrameKind.frame);",
      fails:
        "test/sim/executions-ring.quick.test.ts > a vote, a floor and a note outlive the file that they were written to",
      runs: { seeds: 1000 },
    },
    {
      broken: "a snapshot lacks groups that were never flushed",
      rule: "snapshot-has-unflushed-groups",
      instead: "if (!groupStateOf(state).hasFiles) continue;",
      fails: "test/sim/executions-ring.quick.test.ts > a group that was created and never flushed survives",
      runs: { seeds: 1000 },
    },
    {
      broken: "a journal file is reused before the journal has recorded it as free",
      rule: "record-freed-file-before-reuse",
      instead: "this.#ring.release(this.#freed);",
      fails: "test/sim/executions-ring.quick.test.ts > a torn write to it is not mistaken for corruption",
      runs: { seeds: 1000, profile: "ring" },
    },
    {
      broken: "a journal file is overwritten while it is read",
      rule: "wait-for-readers",
      instead: "",
      fails: "test/sim/executions-ring.quick.test.ts > reads in progress are awaited first",
    },
    {
      broken: "batches are acknowledged before the journal is synced",
      rule: "acknowledge-after-journal-sync",
      instead: "file.file.sync().catch(() => {});",
      fails:
        "test/sim/executions-frames.quick.test.ts > no batch is acknowledged, and no further frame written, before",
      runs: { seeds: 1000 },
    },
    {
      broken: "the checksum of frames uses a predictable key",
      rule: "secret-crc-key",
      instead: "return { nodeId, diskId: random.bytes(16), crcKey: 0 };",
      fails: "test/sim/executions-frames.quick.test.ts > a payload is never mistaken for a frame",
    },
    {
      broken: "a corrupt frame in the middle of the journal is mistaken for its end",
      rule: "find-corrupt-frames",
      instead: "continue;",
      fails: "test/sim/executions-frames.quick.test.ts > a corrupt synced frame fails the start with an explanation",
      runs: { seeds: 1000 },
    },
    {
      broken: "startup does not detect a lost journal file",
      rule: "find-missing-journal-files",
      instead: "return [];",
      fails: "test/sim/executions-frames.quick.test.ts > a missing journal file fails the start",
    },
    {
      broken: "startup does not detect a truncated journal file",
      rule: "find-truncated-files",
      instead: "continue;",
      fails: "test/sim/executions-frames.quick.test.ts > a truncated journal file fails the start",
    },
    {
      broken: "frames record file sizes that may be in the page cache only",
      rule: "sync-found-sizes",
      instead: "",
      fails:
        "test/sim/executions-frames.quick.test.ts > a journal file whose size a kill left unsynced is not taken for a truncated one",
    },
    {
      broken: "startup takes a journal that lost its end after a clean stop for a crash",
      rule: "index-proves-later-frames",
      instead: "",
      fails:
        "test/sim/executions-frames.quick.test.ts > a journal whose end was zeroed after a clean stop fails the start",
    },
    {
      broken: "startup takes a journal that lost its end after a kill for one that was never written further",
      rule: "find-lost-end",
      instead: "",
      fails: "test/sim/executions-frames.quick.test.ts > a journal whose end was zeroed after a kill fails the start",
    },
    {
      broken: "startup does not detect lost frames",
      rule: "find-missing-frames",
      instead: "",
      fails: "test/sim/executions-frames.quick.test.ts > a journal file that has lost all its content fails the start",
    },
    {
      broken: "startup mistakes the remains of an earlier process's frame for a valid frame",
      rule: "ignore-superseded-frames",
      instead: "return false;",
      fails:
        "src/log/journal/ring-scan.test.ts > is at the newer frame, if a frame left over from an earlier start has the same number",
    },
    {
      broken: "startup accepts the journal of another disk",
      rule: "frames-name-their-disk",
      instead: "",
      fails: "test/sim/executions-frames.quick.test.ts > a journal with another disk's id fails the start",
    },
    {
      broken: "after a clean stop, startup writes no frame of its own",
      rule: "start-with-a-frame",
      before: 'if (kind !== "clean")',
      fails: "test/sim/executions-ring.quick.test.ts > appends after a clean stop and a restart survive a crash",
      runs: { seeds: 1000 },
    },
    {
      broken: "the journal accepts other writes before startup has written its first frame",
      rule: "start-writes-alone",
      instead: "",
      fails:
        "test/sim/executions-ring.quick.test.ts > a start writes one frame at a time, even while it reclaims space",
    },
    {
      broken: "a new journal file is used before its name is synced",
      rule: "sync-journal-file-name",
      instead: "",
      fails:
        "test/sim/executions-ring.quick.test.ts > a vote, a floor and a note outlive the file that they were written to",
      runs: { seeds: 1000 },
    },
    {
      broken: "a frame may be larger than the rest of its file",
      rule: "frame-fits-file",
      instead: "const bytes = this.#context.settings.journalFileBytes + 4096 - this.#head;",
      fails:
        "test/sim/executions-ring.quick.test.ts > no frame spans files, and none is written before the previous one",
    },
    {
      broken: "the journal's reserved space is not allocated before it is needed",
      rule: "reserve-journal-space",
      instead: "const neededBytes = end;",
      fails: "test/sim/executions-costs.quick.test.ts > repeated starts succeed on a full disk",
    },
    {
      broken: "each log gets a frame of its own",
      rule: "share-frames",
      before: "if (contributors.length > 0) break;",
      fails: "test/sim/executions-costs.quick.test.ts > appends to 25 streams are one frame and one sync",
    },
    {
      broken: "a frame that did not fit on the disk is not rolled back",
      rule: "roll-back-rejected-frame",
      instead: "",
      fails:
        "test/sim/executions-space.quick.test.ts > a frame that found no space does not reappear if nothing is lost",
    },
    {
      broken: "a frame that was rolled back may reappear after a power cut",
      rule: "sync-rolled-back-frame",
      instead: "",
      fails:
        "test/sim/executions-space.quick.test.ts > a frame that found no space does not reappear if its rollback is lost",
    },

    // Journal reclamation.
    {
      broken: "a log's unflushed batches are relocated only if they are in the oldest journal file",
      rule: "relocate-whole-tail",
      before: "if (this.#context.journal.slotOf(entry.ringPosition) !== this.#slot) break;",
      fails:
        "test/sim/executions-ring.quick.test.ts > all unflushed batches of a log are relocated together, so that they stay",
      runs: { seeds: 1000 },
    },
    {
      broken: "a journal file is freed while it has unflushed batches",
      rule: "free-files-without-unflushed-batches",
      instead: "if (journal.oldestSlot !== reclamation.slot) return;",
      fails:
        "test/sim/executions-ring.quick.test.ts > batches that are being flushed when they are due for relocation keep",
    },
    {
      broken: "relocated batches come before the flushed position that they follow",
      rule: "relocate-tail-after-position",
      instead: "",
      fails:
        "test/sim/executions-ring.quick.test.ts > relocated batches come after the flushed position that they follow",
    },
    {
      broken: "recovery drops relocated batches if their first copies are gone",
      rule: "relocated-tail-begins-anew",
      instead: "",
      fails: "test/sim/executions-ring.quick.test.ts > a group that was created and never flushed survives",
      runs: { seeds: 1000 },
    },
    {
      broken: "small logs are flushed before large ones",
      rule: "flush-largest-logs-first",
      instead: "toFlush.sort((a, b) => b.state.unflushed.bytes - a.state.unflushed.bytes);",
      fails:
        "test/sim/executions-costs.quick.test.ts > reclamation flushes the largest logs first, and relocates small ones",
    },
    {
      broken: "small logs are flushed instead of relocated",
      rule: "relocate-small-logs",
      instead: "toFlush.push(log);",
      fails:
        "test/sim/executions-costs.quick.test.ts > reclamation flushes the largest logs first, and relocates small ones",
    },

    // Flushes and segments.
    {
      broken: "a segment is written through one file handle, but synced through another",
      rule: "acknowledge-after-flush-sync",
      instead:
        "const other = await this.#context.disk.open(path, { create: false });\nawait other?.sync();\nawait other?.close();",
      fails: "test/sim/executions-flushes.quick.test.ts > a sync reports a failed write-back",
      runs: { seeds: 1000, profile: "kept" },
    },
    {
      broken: "flushed batches are acknowledged before the sync",
      rule: "acknowledge-after-flush-sync",
      instead: "file?.sync().catch(() => {});",
      fails:
        "test/sim/executions-flushes.quick.test.ts > a batch is not acknowledged before its predecessors are durable",
      runs: { seeds: 1000 },
    },
    {
      broken: "a small batch is journaled before a large one that it follows is durable",
      rule: "small-batches-wait",
      instead: "return this.#isStopped;",
      fails:
        "test/sim/executions-flushes.quick.test.ts > a batch is not acknowledged before its predecessors are durable",
      runs: { seeds: 1000 },
    },
    {
      broken: "a flush counts although an earlier one failed",
      rule: "flush-needs-earlier-ones",
      instead: "return true;",
      fails: "test/sim/executions-flushes.quick.test.ts > a flush after a failed one does not count",
      runs: { seeds: 10_000, profile: "kept" },
    },
    {
      broken: "two flushes sync a file at the same time",
      rule: "one-sync-at-a-time",
      instead: "",
      fails:
        "test/sim/executions-flushes.quick.test.ts > a second sync of a file starts only after the first has returned",
      runs: { seeds: 1000 },
    },
    {
      broken: "batches in a new segment are acknowledged before its name is synced",
      rule: "sync-new-segment-name",
      instead: "",
      fails: "test/sim/executions-flushes.quick.test.ts > a segment survives a power cut once one of its batches",
      runs: { seeds: 1000 },
    },
    {
      broken: "the flushed position advances before the flush is synced",
      rule: "flushed-position-after-sync",
      before: "this.#log.flushed = taken.flushed;\nthis.#context.flushedPositionMoved(this.#log.group);",
      fails: "test/sim/executions-flushes.quick.test.ts > the flushed position covers only synced segment bytes",
      runs: { seeds: 1000 },
    },
    {
      broken: "the flushed position advances early, and is journaled together with another log's record",
      rule: "flushed-position-after-sync",
      before: "this.#log.flushed = taken.flushed;\nthis.#context.flushedPositionMoved(this.#log.group);",
      fails: "test/sim/executions-flushes.quick.test.ts > a flushed position applies only to its own log",
    },
    {
      broken: "a journaled batch comes before the flushed position that it follows",
      rule: "batch-after-position",
      instead: "",
      fails:
        "test/sim/executions-flushes.quick.test.ts > a journaled batch comes after the flushed position that it follows",
      runs: { seeds: 1000 },
    },
    {
      broken: "a truncation is journaled before the flushed position that it follows",
      rule: "record-after-position",
      instead: "",
      fails: "test/sim/executions-truncation.quick.test.ts > is not overridden by a pending flushed position",
      runs: { seeds: 1000 },
    },
    {
      broken: "a segment is sealed while earlier flushes write to it",
      rule: "seal-after-syncs",
      instead: "const mustWait = false;",
      fails:
        "test/sim/executions-segments.quick.test.ts > nothing is written to the next segment before the previous one",
      runs: { seeds: 1000 },
    },
    {
      broken: "a sealed segment is not synced",
      rule: "sync-sealed-segment",
      instead: "",
      fails:
        "test/sim/executions-segments.quick.test.ts > nothing is written to the next segment before the previous one",
    },
    {
      broken: "a flush writes a checkpoint into the middle of a segment",
      rule: "flush-ends-before-checkpoint",
      instead: "const stopIndex = unflushed.endIndex;",
      fails: "test/sim/executions-segments.quick.test.ts > a flush ends at a checkpoint",
      runs: { seeds: 1000 },
    },
    {
      broken: "a sealed segment keeps bytes after its last batch",
      rule: "sealed-segment-size",
      instead: "await existing(file, sealed.path).truncate(sealed.sizeBytes + 512);",
      fails: "test/sim/executions-segments.quick.test.ts > a sealed segment ends exactly with its last batch",
    },
    {
      broken: "sixteen flushes sync at the same time",
      rule: "flushes-at-once",
      instead: "flushSlots: new Semaphore(16),",
      fails: "test/sim/executions-costs.quick.test.ts > at most two flushes sync at once, however many are waiting",
    },
    {
      broken: "a journaled batch takes 20 bytes of memory",
      rule: "tail-memory",
      instead: "const fields = 5;",
      fails: "test/sim/executions-costs.quick.test.ts > an unflushed batch takes 16 bytes of memory",
    },
    {
      broken: "a stream's folder is created immediately, not at its first flush",
      rule: "folder-comes-with-flush",
      before: "void this.#options.disk.makeFolder(log.segments.folder);",
      fails: "test/sim/executions-costs.quick.test.ts > creating a stream costs one sync, of the journal",
    },
    {
      broken: "a flush that did not fit on the disk is not rolled back",
      rule: "roll-back-rejected-flush",
      instead: "",
      fails:
        "test/sim/executions-space.quick.test.ts > a flush that found no space does not reappear if nothing is lost",
    },
    {
      broken: "a flush that was rolled back may reappear after a power cut",
      rule: "sync-rolled-back-flush",
      instead: "",
      fails:
        "test/sim/executions-space.quick.test.ts > a flush that found no space does not reappear if its rollback is lost",
    },
    {
      broken: "a new segment that did not fit on the disk is not removed",
      rule: "remove-rejected-segment",
      instead: "",
      fails:
        "test/sim/executions-space.quick.test.ts > a segment that found no space does not reappear if nothing is lost",
    },
    {
      broken: "a new segment that did not fit on the disk may reappear after a power cut",
      rule: "sync-removed-segment",
      instead: "",
      fails:
        "test/sim/executions-space.quick.test.ts > a segment that found no space does not reappear if its rollback is lost",
    },

    // Recovery of segments.
    {
      broken: "recovery relies on batches that may be in the page cache only",
      rule: "rewrite-recovered-batches",
      instead: "",
      fails:
        "test/sim/executions-flushes.quick.test.ts > recovery rewrites the bytes that it keeps above the flushed position",
      runs: { seeds: 1000, profile: "kept" },
    },
    {
      broken: "recovery relies on a segment's name that may be in the page cache only",
      rule: "sync-recovered-names",
      instead: "",
      fails: "test/sim/executions-flushes.quick.test.ts > recovery syncs the name of a segment that it relies on",
      runs: { seeds: 1000 },
    },
    {
      broken: "a torn flush is mistaken for corruption",
      rule: "torn-flushes-limit",
      instead: "const tornMaxBytes = 0;",
      fails: "test/sim/executions-segments.quick.test.ts > a write that is torn in the middle is not corruption",
    },
    {
      broken: "two torn flushes are mistaken for corruption",
      rule: "torn-flushes-limit",
      instead: "const tornMaxBytes = batchMaxBytes;",
      fails:
        "test/sim/executions-segments.quick.test.ts > a payload that contains stored batches is never mistaken for batches",
    },
    {
      broken: "corruption in the middle of a log is mistaken for its end",
      rule: "find-corrupt-batches",
      instead: "",
      fails:
        "test/sim/executions-segments.quick.test.ts > a valid batch more than two flushes after a bad one means corruption",
    },
    {
      broken: "corruption in a sealed segment is mistaken for the end of the log",
      rule: "sealed-segments-are-whole",
      instead: "return undefined;",
      fails: "test/sim/executions-segments.quick.test.ts > a bad batch in a sealed segment means corruption",
    },
    {
      broken: "startup removes the files of a corrupt log that was never recorded as flushed",
      rule: "keep-corrupt-logs",
      instead: "return log !== undefined && isFlushed(log.state);",
      fails:
        "test/sim/executions-corruption.test.ts > a log that is corrupt beyond its flushed position stays corrupt after a kill",
    },
    {
      broken: "after a clean stop, a corrupt log is mistaken for a shorter, intact log",
      rule: "corruption-is-no-clean-stop",
      instead: "const isClean = true;",
      fails:
        "test/sim/executions-corruption.test.ts > a log that is corrupt beyond its flushed position stays corrupt after a clean stop",
    },
    {
      broken: "a log may end below its flushed position",
      rule: "find-lost-batches",
      instead: "return undefined;",
      fails: "test/sim/executions-segments.quick.test.ts > a log that ends below its flushed position is corrupt",
    },
    {
      broken: "recovery leaves bytes after the end of a log",
      rule: "shorten-recovered-segment",
      instead: "",
      fails:
        "test/sim/executions-segments.quick.test.ts > batches that recovery truncated do not reappear when the same bytes",
    },
    {
      broken: "recovery does not journal the flushed position",
      rule: "record-recovered-position",
      instead: "",
      fails:
        "test/sim/executions-flushes.quick.test.ts > batches journaled after a start follow those that recovery kept",
      runs: { seeds: 1000 },
    },
    {
      broken: "batches that recovery found in segments stay in memory",
      rule: "recovered-batches-leave-tail",
      instead: "",
      fails: "test/sim/executions-segments.quick.test.ts > a write that is torn in the middle is not corruption",
      runs: { seeds: 1000 },
    },
    {
      broken: "files below the start of a log are not removed",
      rule: "remove-leftovers",
      instead: "",
      fails: "test/sim/executions-changes.quick.test.ts > may lose its files in any order",
      runs: { seeds: 1000 },
    },
    {
      broken: "recovery accepts a batch that does not continue the digest chain",
      rule: "recovered-batches-chain",
      instead: "",
      fails: "test/sim/executions-strays.quick.test.ts > above the flushed position, a batch in a segment is accepted",
    },
    {
      broken: "recovery prefers a batch in a segment to the journaled one",
      rule: "journal-outranks-segments",
      instead: "const agrees = true;",
      fails:
        "test/sim/executions-strays.quick.test.ts > a journaled batch wins over one in a segment above the flushed",
    },
    {
      broken: "recovery accepts a checkpoint in the middle of a segment",
      rule: "segments-begin-with-checkpoint",
      instead: "",
      fails: "test/sim/executions-strays.quick.test.ts > a checkpoint in the middle of a segment is not accepted",
    },
    {
      broken: "startup reads all of the last segment",
      rule: "read-from-flushed-position",
      before: "await file.read(new Uint8Array(sizeBytes), 0);",
      fails:
        "test/sim/executions-costs.quick.test.ts > a start reads only the journal, and each log beyond its flushed",
    },
    {
      broken: "startup reads segments after a clean stop, too",
      rule: "clean-stop-saves-reading",
      instead: "const isKnown = !(hasFolder || state.hasFiles || hasSegments);",
      fails:
        "test/sim/executions-costs.quick.test.ts > after a clean stop, a start reads only the size and the first header",
    },
    {
      broken: "a segment that recovery removed comes back after a power cut",
      rule: "sync-removed-leftovers",
      instead: "",
      also: [{ rule: "remove-leftovers-after-clean-stop", instead: "return 0;" }],
      fails: "test/sim/faults.quick.test.ts > a torn new segment that the next start removed does not reappear",
    },
    {
      broken: "recovery accepts a journaled batch of another history",
      rule: "journaled-batches-chain",
      instead: "const isNext = batch.index === index;",
      fails:
        "test/sim/executions-strays.quick.test.ts > a journaled batch of another history is dropped, though its index fits",
    },
    {
      broken: "recovery does not journal which batches it dropped",
      rule: "record-dropped-batches",
      instead: "",
      fails: "test/sim/executions-strays.quick.test.ts > a journaled batch after a gap is dropped and reported",
    },

    // Logs that are replaced, trimmed or deleted.
    {
      broken: "the journal refers to a new log before its file is synced",
      rule: "sync-new-log-file",
      instead: "",
      fails: "test/sim/executions-changes.quick.test.ts > exists once its journal record is durable",
    },
    {
      broken: "the journal refers to a new log before its directory entry is synced",
      rule: "sync-new-log-name",
      instead: "",
      fails: "test/sim/executions-changes.quick.test.ts > exists once its journal record is durable",
      runs: { seeds: 1000 },
    },
    {
      broken: "the files of a replaced log are not removed",
      rule: "remove-replaced-logs",
      instead: "",
      fails:
        "test/sim/executions-changes.quick.test.ts > leaves the old log in force if its record is lost, and its files",
      runs: { seeds: 1000 },
    },
    {
      broken: "recovery adds batches of the old log to its successor",
      rule: "new-log-has-no-tail",
      instead: "",
      fails: "test/sim/executions-changes.quick.test.ts > ignores the old log's batches in the journal",
      runs: { seeds: 1000 },
    },
    {
      broken: "files are removed before the new start of the log is journaled",
      rule: "record-base-before-removal",
      before: "await segments.removeBefore(checkpointIndex);",
      fails: "test/sim/executions-changes.quick.test.ts > syncs its record before it removes files",
    },
    {
      broken: "a group's files are moved away before its deletion is journaled",
      rule: "record-deletion-before-removal",
      before: "await removeGroup(this.#options.disk, this.#options.path, group);",
      fails: "test/sim/executions-changes.quick.test.ts > syncs its record before it touches its files",
      runs: { seeds: 1000 },
    },
    {
      broken: "a deletion that may wait gets a frame of its own",
      rule: "deferred-records-share-frames",
      instead: "",
      fails: "test/sim/executions-changes.quick.test.ts > may wait for the next frame",
    },
    {
      broken: "recovery brings a deleted group back",
      rule: "forget-deleted-groups",
      before: "if (record.kind === RecordKind.gone) return;",
      fails: "test/sim/executions-changes.quick.test.ts > is gone once its record is durable, whatever files remain",
      runs: { seeds: 1000 },
    },
    {
      broken: "a snapshot lists a group whose deletion is durable",
      rule: "drop-group-at-once",
      instead: "void removeGroup(this.#options.disk, this.#options.path, log.group).then(() => this.#logs.drop(log));",
      fails: "test/sim/executions-changes.quick.test.ts > is not listed by a snapshot that follows its record",
    },
    {
      broken: "a rebuilt log has the number of the lost one",
      rule: "new-log-number",
      instead: "const logNumber = old.logNumber;",
      fails: "test/sim/executions-rebuild.quick.test.ts > starts a new generation, and keeps its replica's hard state",
      runs: { seeds: 1000 },
    },
    {
      broken: "a record that was written while a file was reclaimed is written again",
      rule: "write-records-once",
      before: "this.#unsettled = ready;",
      fails:
        "test/sim/executions-records.quick.test.ts > is not written again after a later one, if the full journal rejects",
    },
    {
      broken: "a record counts as written although the frame holds only its log's flushed position",
      rule: "position-is-not-the-record",
      instead: "",
      fails: "test/sim/executions-records.quick.test.ts > is durable when it is saved, however full its frame is",
    },
    {
      broken: "a clean stop hides an unfinished truncation",
      rule: "clean-stop-saves-reading",
      instead: "const isKnown = clean || !(hasFolder || state.hasFiles || hasSegments);",
      fails:
        "test/sim/executions-space.quick.test.ts > is finished by the next start if the disk rejected it, also after",
    },
    {
      broken: "a truncation leaves batches of the old leader in the queue",
      rule: "truncate-queued-batches",
      instead: "",
      fails: "test/sim/executions-truncation.quick.test.ts > also rejects the appends that wait behind a large write",
    },
    {
      broken: "when all disks fill up together, followers reject batches that their leader has accepted",
      rule: "followers-use-reserve",
      instead: "const reserveUsable = batch.freesSpace ? 1 : 0;",
      fails:
        "test/sim/executions-space.quick.test.ts > lets replicated batches use half of its reserve, and operations",
    },
    {
      broken: "a rebuilt log has the number of an interrupted installation",
      rule: "new-log-number",
      instead: "const logNumber = old.logNumber + 1;",
      fails:
        "test/sim/executions-changes.quick.test.ts > has no files that are mistaken for those of a later rebuilt log, if the full journal rejected it",
    },
    {
      broken: "a rebuilt log inherits the flushed position of the lost one",
      rule: "forget-lost-position",
      instead: "this.#context.flushedPositions.drop(log.group);",
      fails: "test/sim/executions-rebuild.quick.test.ts > does not inherit the old flushed position",
    },

    // New data folders, and stops.
    {
      broken: "a folder is valid before the names in it are synced",
      rule: "sync-id-name",
      instead: "",
      fails: "test/sim/executions-space.quick.test.ts > leaves a complete folder or none after a power cut",
    },
    {
      broken: "a folder is valid before its journal is synced",
      rule: "sync-first-journal-file",
      instead: "",
      fails: "test/sim/executions-space.quick.test.ts > leaves a complete folder or none after a power cut",
    },
    {
      broken: "a folder is valid before its id file is synced",
      rule: "sync-id-file",
      instead: "",
      fails: "test/sim/executions-space.quick.test.ts > leaves a complete folder or none after a power cut",
    },
    {
      broken: "a folder is valid before the journal's name is synced",
      rule: "sync-first-journal-name",
      instead: "",
      fails: "test/sim/executions-space.quick.test.ts > leaves a complete folder or none after a power cut",
    },
    {
      broken: "a folder is valid before its own name is synced",
      rule: "sync-names-above",
      instead: "",
      fails: "test/sim/executions-space.quick.test.ts > leaves a complete folder or none after a power cut",
    },
    {
      broken: "startup relies on names that may be in the page cache only",
      rule: "sync-found-names",
      instead: "",
      fails: "test/sim/executions-space.quick.test.ts > leaves a folder that the next start can rely on after a kill",
    },
    {
      broken: "a stop after a failure counts as clean",
      rule: "failure-is-no-clean-stop",
      instead: "await this.#journal.close({ isClean });",
      also: [{ rule: "failure-ends-journal", instead: "" }],
      fails: "test/sim/faults.quick.test.ts > a stop does not count as clean, so the next start scans the segments",
    },

    // Logs that follow a leader, and repair.
    {
      broken: "a batch from the leader is stored after the wrong predecessor",
      rule: "stored-batch-fits-end",
      instead: "return undefined;",
      fails: "test/sim/executions-unsynced.quick.test.ts > is rejected with all later batches if another one takes",
      runs: { seeds: 1000 },
    },
    {
      broken: "a follower puts its own checkpoints between the leader's batches",
      rule: "leader-places-checkpoints",
      instead: "if (!first || first.batch.kind === BatchKind.checkpoint) return;",
      fails: "test/sim/executions-unsynced.quick.test.ts > never gets a local checkpoint before it, however small",
      runs: { seeds: 1000 },
    },
    {
      broken: "only the first of the leader's queued batches is rejected",
      rule: "reject-later-stored-batches",
      instead: "this.#reject([this.#queued.takeFirst(next)], rejection);",
      fails: "test/sim/executions-unsynced.quick.test.ts > is rejected with all later batches if another one takes",
    },
    {
      broken: "a read misses a batch that became durable meanwhile",
      rule: "read-again-after-sync",
      instead: "",
      fails: "test/sim/executions-unsynced.quick.test.ts > is found if it becomes durable during the read",
    },
    {
      broken: "a leader is not notified when batches that it has sent are rolled back",
      rule: "report-rolled-back-batches",
      instead: "",
      fails:
        "test/sim/executions-unsynced.quick.test.ts > is rolled back if there is no space, and listeners are notified",
    },
    {
      broken: "repair accepts bytes that break the digest chain to the next batch",
      rule: "repair-fits-chain",
      instead: "const isProven = true;",
      fails: "test/sim/executions-repair.quick.test.ts > rejects a repair with any other bytes",
    },
  ],
};
