"""Keeps chats in PostgreSQL, in the table that `postgresStore` of the TypeScript client uses.

- Rows never change. A chat's first row has its creation time, and its last row has its title.
- Each change holds the chat's advisory lock, because a chat that is being created has no row to lock.
- Nothing outlasts a transaction, so a pooler may run each one on another connection.
- Each read calls `random()`, because a pooler may cache queries without a volatile function.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from psycopg import AsyncCursor
from psycopg.rows import tuple_row
from psycopg.sql import SQL, Identifier
from psycopg_pool import AsyncConnectionPool

from .._errors import Json
from ._errors import ChatError
from ._records import NO_TURN_PATTERN, ChatKey, ChatPage, ListedChat, NewRecord
from ._values import dumps

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
_CALL_MAX_S = 35
"""A little longer than the wait for a lock."""

# At a stricter level, a change would see the table as it was before the wait for the lock.
# The last limit is how long a frozen backend can keep a chat locked.
_BEGIN = [
    "set transaction isolation level read committed",
    "set local lock_timeout = 30000",
    "set local idle_in_transaction_session_timeout = 20000",
]
# Opening `pg_class` makes the session forget that the table was missing before the wait for the lock.
_EXISTS = "select random() from pg_class where oid = to_regclass(%(name)s)"
_API_ROLES = "'anon', 'authenticated'"
"""The roles in which Supabase's data API runs the queries of pages."""
_CREATE = [
    """create table if not exists {table} (
         owner text collate "C", chat text collate "C", position integer, tag text not null,
         created timestamptz not null, title text not null, record text not null,
         primary key (owner, chat, position))""",
    "create index if not exists {index} on {table} (owner, created, chat) where position = 0",
    f"""do $$ declare api text := (select string_agg(rolname, ', ') from pg_roles where rolname in ({_API_ROLES}));
        begin
          if api is null then return; end if;
          execute 'revoke all on {{table}} from ' || api;
          alter table {{table}} enable row level security;
          create policy backends on {{table}} using (current_user not in ({_API_ROLES}));
        end $$""",
]
_OF_CHAT = "{table} where owner = %(owner)s and chat = %(chat)s"
# A page has at most 1,000 records, and ends with the one that reaches 1 MiB. `octet_length` loads no large value.
_READ = f"""
    select record, (select tag from {_OF_CHAT} and position = 0), (select max(position) from {_OF_CHAT}), random()
    from (
      select position, record, sum(octet_length(record)) over (order by position) - octet_length(record) as start
      from {_OF_CHAT} and position >= %(offset)s::bigint and position < %(offset)s::bigint + 1000
    ) sized where start < 1048576 order by position"""
_APPEND = f"""
    insert into {{table}} (owner, chat, position, created, title, record, tag)
    select %(owner)s, %(chat)s, %(offset)s, coalesce(%(created)s, clock_timestamp()), %(title)s, %(text)s, %(tag)s
    where %(offset)s = (select coalesce(max(position) + 1, 0) from {_OF_CHAT})
      and (%(offset)s = 0 or %(previous)s = (select tag from {_OF_CHAT} and position = %(offset)s - 1))
    returning 1"""
_OF_LISTED = "{table} where owner = %(owner)s and chat = listed.chat"
_FIRST_ROWS = "{table} listed where owner = %(owner)s and position = 0"
_PAGE = f"""
    select chat, (select title from {_OF_LISTED} order by position desc limit 1), created, time, random()
    from chats listed where (time, chat) < (%(time)s, %(chat)s) order by time desc, chat desc limit %(limit)s"""
_LIST = f"with chats as (select chat, created, created as time from {_FIRST_ROWS}) {_PAGE}"
# No index has this order, so the query visits the end of each of the owner's chats. `left` loads no large value.
_LIST_BY_LAST_TURN = f"""
    with chats as materialized (
      select chat, created, coalesce((select created from {_OF_LISTED} and left(record, 4096) !~ %(no_turn)s
                                      order by position desc limit 1), created) as time
      from {_FIRST_ROWS}) {_PAGE}"""


class PostgresStore:
    """A `store` for `Chats`. It never closes the pool. The table is NAME or SCHEMA.NAME."""

    def __init__(self, pool: AsyncConnectionPool[Any], table: str = "tailrace_chats") -> None:
        # PostgreSQL cuts names to 63 bytes, and that of the index is 7 longer.
        if not re.fullmatch(r"(\w{1,63}\.)?\w{1,56}", table, re.ASCII):
            raise ValueError(f"table is {table!r}: it must be NAME or SCHEMA.NAME, of up to 56 letters, digits and _")
        parts = table.split(".")
        self._pool = pool
        self._calls: set[asyncio.Task[list[Any]]] = set()
        self._names = {"table": Identifier(*parts), "index": Identifier(f"{parts[-1]}_newest")}

    async def create_table(self) -> None:
        """Creates the table and its index, unless the table exists. Several backends may call it at once."""

        async def create(cursor: AsyncCursor[Any]) -> list[Any]:
            name = {"name": self._names["table"].as_string()}
            if not await self._run(cursor, _EXISTS, name):
                for statement in _CREATE:
                    await self._run(cursor, statement, {})
            return []

        await self._call(create, lock=[])

    async def read(self, chat: ChatKey, start: int) -> AsyncIterator[str]:
        first_tag = None
        while True:
            rows = await self._query(_READ, _key_of(chat) | {"offset": start})
            tag, last_offset = rows[0][1:3] if rows else (None, -1)
            # The chat was deleted between two pages, even if its id is in use again.
            if first_tag not in (None, tag):
                raise ChatError("gone")
            for record, *_ in rows:
                yield record
            first_tag, start = tag, start + len(rows)
            if start > last_offset:
                return

    async def append(self, chat: ChatKey, offset: int, record: NewRecord) -> bool:
        key = _key_of(chat)
        row = {"offset": offset, "created": record.created, "title": _escaped(record.title), "text": record.text}
        tags = {"tag": record.tag, "previous": record.previous_tag}
        return bool(await self._query(_APPEND, key | row | tags, lock=[*key.values()]))

    async def delete(self, chat: ChatKey) -> None:
        await self._query(f"delete from {_OF_CHAT}", _key_of(chat), lock=[*_key_of(chat).values()])

    async def _query(self, statement: str, values: Json, lock: list[str] | None = None) -> list[Any]:
        return await self._call(lambda cursor: self._run(cursor, statement, values), lock)

    async def _call(
        self, work: Callable[[AsyncCursor[Any]], Awaitable[list[Any]]], lock: list[str] | None
    ) -> list[Any]:
        async def transact() -> list[Any]:
            async with self._pool.connection() as connection, connection.transaction():
                cursor = AsyncCursor(connection, row_factory=tuple_row)
                if lock is not None:
                    await self._run(cursor, "; ".join(_BEGIN), {})
                    key = {"key": dumps(["tailrace", *lock])}
                    await self._run(cursor, "select pg_advisory_xact_lock(hashtextextended(%(key)s, 0))", key)
                return await work(cursor)

        # Even a cancelled query waits for the server. The pool's size limits the number of such tasks.
        task = asyncio.create_task(transact())
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)
        try:
            if not (await asyncio.wait([task], timeout=_CALL_MAX_S))[0]:
                raise TimeoutError(f"PostgreSQL has not responded for {_CALL_MAX_S} s")
            return task.result()
        finally:
            task.cancel()

    async def _run(self, cursor: AsyncCursor[Any], statement: str, values: Json) -> list[Any]:
        await cursor.execute(SQL(statement).format(**self._names), values or None, prepare=False)
        return await cursor.fetchall() if cursor.description else []

    async def _list(self, statement: str, mark: str, owner: str, limit: int, page_token: str | None) -> ChatPage:
        """A page token is `MICROS:CHAT`, after the mark of its order."""
        token = page_token or f"{mark}{'9' * 16}:"
        match = re.fullmatch(mark + r"(-?\d{1,16}):([^\0\ud800-\udfff]{0,4096})", token, re.ASCII)
        if match is None:
            raise ValueError("pageToken is invalid: pass the nextPageToken of the previous page in the same order")
        before = {"time": _EPOCH + int(match[1]) * _MICROSECOND, "chat": match[2]}
        values = {"owner": _escaped(owner), "limit": limit + 1, "no_turn": NO_TURN_PATTERN}
        rows = await self._query(statement, values | before)
        chats = [ListedChat(_unescaped(chat), _unescaped(title), created) for chat, title, created, *_ in rows[:limit]]
        if len(rows) <= limit:
            return chats, None
        chat, _, _, time, _ = rows[limit - 1]
        return chats, f"{mark}{(time - _EPOCH) // _MICROSECOND}:{chat}"

    async def list_by_last_turn(self, owner: str, limit: int, page_token: str | None) -> ChatPage:
        return await self._list(_LIST_BY_LAST_TURN, "t", owner, limit, page_token)

    async def list(self, owner: str, limit: int, page_token: str | None) -> ChatPage:
        return await self._list(_LIST, "", owner, limit, page_token)


def _key_of(chat: ChatKey) -> Json:
    return {"owner": _escaped(chat.owner), "chat": _escaped(chat.id)}


def _escaped(text: str) -> str:
    """PostgreSQL rejects NUL and unpaired surrogates. Records are JSON, which escapes both."""
    # JavaScript has no other form for a pair of surrogates than the character that it stands for.
    text = text.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "surrogatepass")
    return re.sub(r"[\\\0\ud800-\udfff]", lambda match: f"\\u{ord(match[0]):04x}", text)


def _unescaped(text: str) -> str:
    return re.sub(r"\\u([0-9a-f]{4})", lambda match: chr(int(match[1], 16)), text)
