/**
 * Keeps chats in one table of PostgreSQL, with a row for each record.
 * - Rows never change. A chat's first row has its creation time, and its last row has its title.
 * - Each change holds the chat's advisory lock, because a chat that is being created has no row to lock.
 * - Nothing outlasts a transaction, so a pooler may run each one on another connection.
 * - Results are text, because the application may have replaced the parsers of other types.
 * - Each read calls `random()`, because Cloudflare's pooler, Hyperdrive, caches queries without a volatile function.
 * @module
 */
import type { UIMessage } from "ai";
import { checkWhole } from "../common/arguments.ts";
import { ChatError } from "./chat-error.ts";
import { invalidPageToken, listMaxChats, noTurnPattern } from "./last-turn.ts";
import type { ChatList, ListQuery } from "./list.ts";
import type { ChatKey, ChatStore } from "./store.ts";

interface Queryable {
  query(text: string, values?: unknown[]): Promise<{ readonly command: string; readonly rows: unknown[] }>;
  on(event: "error", listener: () => void): unknown;
  off(event: "error", listener: () => void): unknown;
}

/** The part of a `PoolClient` of the package `pg` that the store uses. */
export interface PostgresClient extends Queryable {
  release(destroy?: boolean): void;
}

/** The part of a `Pool` of the package `pg` that the store uses. */
export interface PostgresPool<Client extends PostgresClient = PostgresClient> extends Queryable {
  connect(): Promise<Client>;
}

/** The hooks run in the transaction of their change, and must query through `client`. If one throws, the change fails. */
export interface PostgresStoreOptions<Client extends PostgresClient = PostgresClient> {
  /** `NAME` or `SCHEMA.NAME`. Default: `tailrace_chats`. */
  readonly table?: string | undefined;
  /** Gets the whole chat after each question, answer and new title. */
  readonly onAppend?:
    | ((client: Client, chat: ChatKey & { readonly title: string; readonly messages: readonly UIMessage[] }) => unknown)
    | undefined;
  /** Also runs for a chat that the table doesn't have. */
  readonly onDelete?: ((client: Client, chat: ChatKey) => unknown) | undefined;
}

export interface PostgresStore extends ChatStore {
  /** Creates the table and its index, unless the table exists. Several backends may call it at once. */
  createTable(): Promise<void>;
  listByLastTurn: ChatStore["list"];
}

/** A page of records ends with the one that reaches this size. */
const pageMaxBytes = 1 << 20;
const pageMaxRecords = 1_000;
/** Enough for any record's header and type. PostgreSQL then loads only the start of a large record. */
const recordStartLength = 4_096;
/** The roles in which Supabase's data API runs the queries of pages. */
const apiRoles = "'anon', 'authenticated'";
/** How long a frozen backend can keep a chat locked. */
const transactionIdleMaxMs = 20_000;
const lockWaitMaxMs = 30_000;

/** A `store` for `handleChat`. It never ends the pool. @throws {RangeError} if the table's name is invalid. */
export function postgresStore<Client extends PostgresClient = PostgresClient>(
  pool: PostgresPool<Client>,
  { table: tableName = "tailrace_chats", onAppend, onDelete }: PostgresStoreOptions<Client> = {},
): PostgresStore {
  const { table, index } = identifiersOf(tableName);
  // An application may make a store for each request.
  pool.off("error", ignoreLostConnection);
  pool.on("error", ignoreLostConnection);
  return {
    createTable: () =>
      inTransaction(pool, [], async (client) => {
        // Even with "if not exists", the statements would need the owner's rights, and block writers.
        // Opening `pg_class` makes the session forget that the table was missing before the wait for the lock.
        const found = await client.query("select random() from pg_class where oid = to_regclass($1)", [table]);
        if (found.rows.length > 0) return;
        await client.query(`
          create table if not exists ${table} (
            owner text collate "C",
            chat text collate "C",
            position integer,
            tag text not null,
            created timestamptz not null,
            title text not null,
            record text not null,
            primary key (owner, chat, position)
          );
          create index if not exists ${index} on ${table} (owner, created, chat) where position = 0;
          do $$ declare api text := (select string_agg(rolname, ', ') from pg_roles where rolname in (${apiRoles}));
          begin
            if api is null then return; end if;
            execute 'revoke all on ${table} from ' || api;
            alter table ${table} enable row level security;
            create policy backends on ${table} using (current_user not in (${apiRoles}));
          end $$`);
      }),

    read: (chat, from) => readRecords(pool, table, chat, from),

    append: (chat, offset, record) =>
      inTransaction(pool, keyOf(chat), async (client) => {
        const { title, text, created, tag, previousTag = null } = record;
        const { rows } = await client.query(
          `insert into ${table} (owner, chat, position, created, title, record, tag)
           select $1, $2, $3::bigint, coalesce($4, clock_timestamp()), $5, $6, $7
           where $3 = (select coalesce(max(position) + 1, 0) from ${table} where owner = $1 and chat = $2)
             and ($3 = 0 or $8 = (select tag from ${table} where owner = $1 and chat = $2 and position = $3 - 1))
           returning 1`,
          [...keyOf(chat), offset, created?.toISOString() ?? null, escaped(title), text, tag, previousTag],
        );
        if (rows.length === 0) return false;
        const messages = onAppend && record.messages;
        if (messages) await onAppend(client, { owner: chat.owner, id: chat.id, title, messages });
        return true;
      }),

    list: (owner, page) => listRows(pool, table, owner, { ...page, order: "newest" }),

    listByLastTurn: (owner, page) => listRows(pool, table, owner, { ...page, order: "lastTurn" }),

    delete: (chat) =>
      inTransaction(pool, keyOf(chat), async (client) => {
        await client.query(`delete from ${table} where owner = $1 and chat = $2`, keyOf(chat));
        await onDelete?.(client, { owner: chat.owner, id: chat.id });
      }),
  };
}

function identifiersOf(name: string): { table: string; index: string } {
  // PostgreSQL cuts names to 63 bytes, and that of the index is 7 longer.
  const [, schema, table] = /^(?:(\w{1,63})\.)?(\w{1,56})$/.exec(name) ?? [];
  if (table === undefined) {
    throw new RangeError(
      `table is "${name}": it must be NAME or SCHEMA.NAME, of up to 56 letters, digits and underscores`,
    );
  }
  return { table: schema ? `"${schema}"."${table}"` : `"${table}"`, index: `"${table}_newest"` };
}

/** An `error` event without a listener ends the process. The affected query fails too, and the pool reconnects. */
function ignoreLostConnection(): void {}

/** Runs `work` after all earlier transactions with the same `lock` have ended. */
async function inTransaction<Client extends PostgresClient, Result>(
  pool: PostgresPool<Client>,
  lock: readonly string[],
  work: (client: Client) => Promise<Result>,
): Promise<Result> {
  const client = await pool.connect();
  client.on("error", ignoreLostConnection);
  let isBroken = false;
  try {
    // At a stricter level, `work` would see the table as it was before the wait for the lock.
    await client.query(`begin isolation level read committed;
      set local lock_timeout = ${lockWaitMaxMs};
      set local idle_in_transaction_session_timeout = ${transactionIdleMaxMs}`);
    await client.query("select pg_advisory_xact_lock(hashtextextended($1, 0))", [
      JSON.stringify(["tailrace", ...lock]),
    ]);
    const result = await work(client);
    // After a failed statement, a commit rolls back without an error.
    if ((await client.query("commit")).command === "COMMIT") return result;
    throw new Error(
      "Cannot change the chat: a query of onAppend or onDelete has failed. Await it there, and let it throw",
    );
  } catch (error) {
    isBroken = await client.query("rollback").then(
      () => false,
      () => true,
    );
    throw error;
  } finally {
    client.off("error", ignoreLostConnection);
    client.release(isBroken);
  }
}

/** @throws {ChatError} `gone` if the chat is deleted between two pages, even if its id is in use again. */
async function* readRecords(pool: Queryable, table: string, chat: ChatKey, from: number): AsyncGenerator<string> {
  const ofChat = `${table} where owner = $1 and chat = $2`;
  let firstTag: string | undefined;
  for (let offset = from; ;) {
    // `octet_length` doesn't load a large value.
    const result = await pool.query(
      `select record, random(),
         (select tag from ${ofChat} and position = 0) as "firstTag",
         (select max(position)::text from ${ofChat}) as "lastOffset"
       from (
         select position, record, sum(octet_length(record)) over (order by position) - octet_length(record) as start
         from ${ofChat} and position >= $3::bigint and position < $3 + ${pageMaxRecords}
       ) sized where start < ${pageMaxBytes} order by position`,
      [...keyOf(chat), offset],
    );
    const rows = result.rows as Record<"record" | "firstTag" | "lastOffset", string>[];
    const [page] = rows;
    firstTag ??= page?.firstTag;
    if (page?.firstTag !== firstTag) throw new ChatError("gone");
    for (const { record } of rows) yield record;
    offset += rows.length;
    if (page === undefined || offset > Number(page.lastOffset)) return;
  }
}

/** A page token is `MICROS:CHAT`, after a `t` in the order of the last turn. */
async function listRows(pool: Queryable, table: string, owner: string, query: ListQuery): Promise<ChatList> {
  const { limit, pageToken, order } = query;
  checkWhole(limit, "limit", { min: 1, max: listMaxChats });
  const ofChat = `${table} where owner = $1 and chat = listed.chat`;
  // No index has this order, so the query visits the end of each of the owner's chats.
  const lastTurn = `coalesce((select created from ${ofChat} and left(record, ${recordStartLength}) !~ $5
    order by position desc limit 1), created)`;
  const [time, mark, values] = order === "lastTurn" ? [lastTurn, "t", [noTurnPattern.source]] : ["created", "", []];
  const microsOf = (column: string) => `(extract(epoch from ${column}) * 1000000)::bigint::text`;
  const result = await pool.query(
    `with chats as ${order === "lastTurn" ? "materialized" : ""} (
       select chat, created, ${time} as time from ${table} listed where owner = $1 and position = 0)
     select chat, ${microsOf("created")} as micros, ${microsOf("time")} as "timeMicros", random(),
       (select title from ${ofChat} order by position desc limit 1)
     from chats listed where (time, chat) < (timestamptz 'epoch' + $3::bigint * interval '1 microsecond', $4)
     order by time desc, chat desc limit $2`,
    [escaped(owner), limit + 1, ...parsePageToken(pageToken || `${mark}${"9".repeat(16)}:`, mark), ...values],
  );
  const rows = result.rows as Record<"chat" | "micros" | "timeMicros" | "title", string>[];
  const chats = rows.slice(0, limit).map(({ chat, micros, title }) => ({
    id: unescaped(chat),
    title: unescaped(title),
    created: new Date(Number(micros) / 1000),
  }));
  const last = rows.length > limit ? rows[limit - 1] : undefined;
  return { chats, nextPageToken: last && `${mark}${last.timeMicros}:${last.chat}` };
}

function parsePageToken(token: string, mark: string): [micros: string, chat: string] {
  const [, given, micros = "", chat = ""] = /^(t?)(-?\d{1,16}):([^\0\p{Cs}]{0,4096})$/u.exec(token) ?? [];
  if (given !== mark) throw new RangeError(invalidPageToken);
  return [micros, chat];
}

function keyOf({ owner, id }: ChatKey): string[] {
  return [escaped(owner), escaped(id)];
}

/** PostgreSQL rejects NUL, and UTF-8 would make all unpaired surrogates equal. Records are JSON, which escapes both. */
function escaped(text: string): string {
  return text.replace(/[\\\0\p{Cs}]/gu, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

function unescaped(text: string): string {
  return text.replace(/\\u([0-9a-f]{4})/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
}
