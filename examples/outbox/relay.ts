/**
 * Appends each committed message with the prefix `tailrace:STREAM` to that stream, exactly once.
 * - PostgreSQL sends transactions in commit order, and after a restart repeats those that the slot hasn't confirmed.
 * - A message's position in that order is its writer sequence, so a stream rejects repeats, however late they are.
 * - A stored sequence must imply that all earlier ones are stored. So an append starts only after the previous one has
 *   succeeded. A second relay follows the same rule, and can do no harm.
 * - A deleted stream can't reject a repeat, and a crash of PostgreSQL moves the slot back. So the table `outbox_progress`
 *   keeps the last relayed sequence.
 */
import { setTimeout } from "node:timers/promises";
import { LogicalReplicationService, type Pgoutput, PgoutputPlugin } from "pg-logical-replication";
import { headerText, RequestError } from "tailrace/client";
import { database, pool, tailrace } from "./connections.ts";

const prefix = "tailrace:";
const rejectedStream = "outbox-rejected";
/** A rejected message may be too large for any stream, so it is cut. */
const rejectedMaxBytes = 512 * 1024;
const rejectedHeaderMaxLength = 1_000;
const retryPauseMs = 1_000;
const saveProgress = `
  insert into outbox_progress as progress values ($1, $2)
  on conflict (slot) do update set sequence = greatest(progress.sequence, $2)`;

interface Slot {
  readonly name: string;
  readonly confirmed: string;
}

for (;;) {
  try {
    await follow(await findSlot());
  } catch (error) {
    console.error(`The relay will try again: ${error}`);
  }
  await setTimeout(retryPauseMs);
}

/** Exits if the slot is lost. Creating a new one would hide that events are missing. */
async function findSlot(): Promise<Slot> {
  const { rows } = await pool.query<Slot>(`
    select slot_name as name, confirmed_flush_lsn as confirmed from pg_replication_slots
    where slot_name ~ '^outbox_\\d+$' and database = current_database() and wal_status is distinct from 'lost'`);
  if (rows[0] !== undefined) return rows[0];
  console.error(
    "Cannot relay: the replication slot outbox_* is missing, or has lost its WAL. Events that were not relayed are gone. " +
      "Drop the slot if it exists, run setup.sql, and emit those events again from your tables.",
  );
  process.exit(1);
}

/** Relays until the connection or an append fails. */
async function follow(slot: Slot): Promise<void> {
  const progress = await pool.query<{ sequence: string }>("select sequence from outbox_progress where slot = $1", [
    slot.name,
  ]);
  const relayed = progress.rows[0]?.sequence ?? "";
  const service = new LogicalReplicationService(database, {
    // Both kinds of automatic confirmation would cover messages that are not stored yet.
    acknowledge: { auto: false, timeoutSeconds: 0 },
    flowControl: { enabled: true },
  });
  const plugin = new PgoutputPlugin({ protoVersion: 1, publicationNames: ["outbox"], messages: true });
  // Heartbeats overtake the library's queue. It parses each entry on arrival, which lets us count the waiting ones.
  let waiting = 0;
  const parse = plugin.parse.bind(plugin);
  plugin.parse = (buffer) => {
    waiting++;
    return parse(buffer);
  };

  let confirmed = slot.confirmed;
  /** Tells PostgreSQL that all commits before a position are stored, and that the relay is alive. */
  const confirm = (lsn: string | null) => {
    if (lsn !== null && padded(lsn) > padded(confirmed)) confirmed = lsn;
    return service.acknowledge(confirmed);
  };

  let commitLsn = "";
  /** The last sequence that this transaction has stored. */
  let unsaved: string | undefined;
  const handle = async (entry: Pgoutput.Message) => {
    if (entry.tag === "begin") commitLsn = entry.commitLsn ?? "";
    if (entry.tag === "message" && entry.prefix.startsWith(prefix)) {
      // Transactions interleave in the WAL, so a message's own position orders it only within its transaction.
      const sequence = `${slot.name} ${commitLsn} ${entry.messageLsn}`;
      if (!entry.transactional) {
        console.error(`Skipped a message for ${entry.prefix}: pass true to pg_logical_emit_message.`);
      } else if (sequence > relayed) {
        await store(entry, sequence);
        unsaved = sequence;
      }
    }
    if (entry.tag === "commit" && unsaved !== undefined) {
      await pool.query(saveProgress, [slot.name, unsaved]);
      unsaved = undefined;
    }
    await confirm(entry.tag === "commit" ? entry.commitEndLsn : null);
    waiting--;
  };

  await new Promise((resolve, reject) => {
    service.on("error", (error) => {
      reject(error);
      // Stop at once, or the library would continue with the next entry.
      void service.stop();
    });
    service.on("start", () => console.log(`Relaying from ${slot.name}`));
    service.on("data", (_, entry) => handle(entry));
    // Without this, the slot would hold the WAL of all other work until the next event.
    service.on("heartbeat", (lsn) => void confirm(waiting === 0 ? lsn : null));
    service.subscribe(plugin, slot.name).then(resolve, reject);
  }).finally(() => service.stop());
}

/** Stores a message in its stream. If no retry could, it stores it in `rejectedStream`, so that later ones needn't wait. */
async function store(message: Pgoutput.MessageMessage, writerSequence: string): Promise<void> {
  const name = message.prefix.slice(prefix.length);
  try {
    await tailrace.stream(name).append(message.content, { writerSequence }).catch(unlessStored);
  } catch (error) {
    if (!isPermanent(error)) throw error;
    // A closed stream rejects a repeat before it compares the sequence.
    if (error.reason === "STREAM_CLOSED" && (await lastSequenceOf(name)) >= writerSequence) return;
    console.error(`Moving a message to ${rejectedStream}: ${error.message}`);
    const headers = {
      stream: name.slice(0, rejectedHeaderMaxLength),
      error: error.message.slice(0, rejectedHeaderMaxLength),
    };
    const value = message.content.subarray(0, rejectedMaxBytes);
    await tailrace.stream(rejectedStream).append(value, { writerSequence, headers }).catch(unlessStored);
  }
}

function unlessStored(error: unknown): void {
  if (!(error instanceof RequestError && error.reason === "STALE_WRITER_SEQUENCE")) throw error;
}

/** An operator can fix the other failures, such as a missing permission or a full disk. */
function isPermanent(error: unknown): error is RequestError {
  if (!(error instanceof RequestError)) return false;
  const isTooLarge = /^(record|batch|request)_max_bytes$/.test(error.detail?.limit?.name ?? "");
  return isTooLarge || error.reason === "INVALID_FIELD" || error.reason === "STREAM_CLOSED";
}

async function lastSequenceOf(name: string): Promise<string> {
  for await (const record of tailrace.stream(name).read({ from: { last: 1 }, linearizable: true }))
    return headerText(record, "tailrace-sequence") ?? "";
  return "";
}

/** A WAL position in the form that sorts as text, which the library uses in entries. */
function padded(lsn: string): string {
  return lsn.replace(/\w+/g, (half) => half.padStart(8, "0"));
}
