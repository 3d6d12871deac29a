"""Lists of chats, the requests by which a page reads a store, and the creation of the table."""

import asyncio
import json
import os
from types import SimpleNamespace

import pytest
from conftest import ROOT
from psycopg.errors import InsufficientPrivilege, UndefinedTable
from psycopg_pool import AsyncConnectionPool
from test_chat import app, with_postgres  # noqa: F401

from tailrace.chat import ChatKey, Chats, NewRecord
from tailrace.chat.postgres import PostgresStore

# ruff: noqa: F811

REQUESTS = json.loads((ROOT / "test/client/support/store-requests.json").read_text())


async def ask(app, *ids):
    for chat_id in ids:
        message = {"id": os.urandom(4).hex(), "role": "user", "parts": [{"type": "text", "text": f"in {chat_id}"}]}
        assert (await app.call(id=chat_id, message=message)).status_code == 200


async def listed(app, **query):
    """The order that the response names, and the ids on all pages."""
    page = (await app.call(listChats=query)).json()
    rest = (await listed(app, **query | {"pageToken": page["nextPageToken"]}))[1] if "nextPageToken" in page else []
    return page.get("order"), [one["id"] for one in page["chats"]] + rest


async def status_of(app, fields):
    return (await app.http.post("/", content=f'{{"id":"c",{fields}}}')).status_code


@with_postgres
async def test_a_chat_rises_with_a_question_but_not_with_a_rename(app):
    await ask(app, "a", "b\0", "c\ud800", "d", "b\0", "a")
    for title in ['[{"type":"turn"}]\\', "\0\udc00" * 50]:
        for chat_id in ["c\ud800", "b\0"]:
            await app.chats.rename(app.prefix, chat_id, title)
    for limit in (1, 4):
        assert await listed(app, limit=limit, order="lastTurn") == ("lastTurn", ["a", "b\0", "d", "c\ud800"])
        assert await listed(app, limit=limit) == (None, ["d", "c\ud800", "b\0", "a"])
    assert (await app.store.list(app.prefix, 2, None))[0][1].title == title

    app.chats = Chats(app.client, store=SimpleNamespace(list=app.store.list))
    assert await listed(app, limit=1, order="lastTurn") == (None, ["d", "c\ud800", "b\0", "a"])


@with_postgres
async def test_a_moved_chat_keeps_its_place_in_both_orders(app):
    in_store, app.chats = app.chats, Chats(app.client)
    await ask(app, "a", "b", "c", "a")
    for title in "12":
        await app.chats.rename(app.prefix, "b", title)
    *_, first, second = [record async for record in app.client.stream(f"{app.prefix}chats/b").read()]
    assert first.json()["lastTurnMs"] == second.json()["lastTurnMs"]
    await app.client.stream(f"{app.prefix}chats/b").append(second.text.split(',"lastTurnMs"')[0] + "}")
    app.chats = in_store
    await in_store.move_to_store(app.prefix)
    assert await listed(app, limit=2, order="lastTurn") == ("lastTurn", [*"acb"])
    assert await listed(app, limit=2) == (None, [*"cba"])


@with_postgres
async def test_both_orders_page_through_1100_chats(app):
    async with app.store._pool.connection() as connection:
        rows = """insert into tailrace_chats select %s, n, at, '', to_timestamp(n + at * (5000 - 2 * n)), '', '{}'
                  from generate_series(0, 1099) n, generate_series(0, 1) at"""
        await connection.execute(rows, [app.prefix])
    ids = [str(n) for n in range(1100)]
    assert await listed(app, limit=1000) == (None, ids[::-1])
    assert await listed(app, limit=1000, order="lastTurn") == ("lastTurn", ids)


@with_postgres
async def test_reads_and_lists_are_accepted_or_rejected_as_in_typescript(app):
    await ask(app, "c")
    long_token = f'"listChats":{{"limit":1,"pageToken":"1:{"a" * 4097}"}}'
    expected = dict.fromkeys(REQUESTS["accepted"], 200) | dict.fromkeys([*REQUESTS["rejected"], long_token], 400)
    assert {fields: await status_of(app, fields) for fields in expected} == expected
    id_max_length = 255 - len(f"{app.prefix}answers//") - 16
    assert (await app.call(id="x" * id_max_length, readChat={})).status_code == 200
    assert (await app.call(id="x" * (id_max_length + 1), readChat={})).status_code == 400
    app.chats = Chats(app.client)
    assert await status_of(app, '"readChat":null') == 400


@with_postgres
async def test_a_page_reads_a_stored_record_of_any_depth(app):
    text = '{"chatId":"c/1","answerId":"a","title":"","type":"turn","deep":' + "[" * 20_000 + "]" * 20_000 + "}"
    assert await app.store.append(ChatKey(app.prefix, "c/1"), 0, NewRecord(text, "", "", None, None))
    assert (await app.call(readChat={})).json()["records"][0]["text"] == text


@pytest.fixture
async def pool():
    url = os.environ.get("DATABASE_URL") or pytest.skip("DATABASE_URL names no PostgreSQL server")
    async with AsyncConnectionPool(url, min_size=8, open=False) as pool:
        await pool.wait()
        yield pool


async def test_sessions_that_have_missed_the_table_create_it_at_once(pool):
    for _ in range(5):
        store = PostgresStore(pool, f"chats_{os.urandom(4).hex()}")
        misses = await asyncio.gather(*(store.list("a/", 1, None) for _ in range(8)), return_exceptions=True)
        assert all(isinstance(one, UndefinedTable) for one in misses)
        await asyncio.gather(*(store.create_table() for _ in range(8)))


async def test_a_new_table_is_closed_to_anon_and_open_to_other_roles(pool):
    async def run(statement):
        async with pool.connection() as connection:
            cursor = await connection.execute(statement)
            while cursor.nextset():
                pass
            return await cursor.fetchall() if cursor.description else None

    await run("""create role anon; create role backend; create schema api; grant usage on schema api to anon, backend;
                 alter default privileges in schema api grant all on tables to anon, backend""")
    try:
        await PostgresStore(pool, "api.chats").create_table()
        await run("set local role backend; insert into api.chats values ('a/', 'c', 0, '', now(), '', '')")
        assert await run("set local role backend; select chat from api.chats") == [("c",)]
        with pytest.raises(InsufficientPrivilege):
            await run("set local role anon; select chat from api.chats")
        assert await run("grant all on api.chats to anon; set local role anon; select chat from api.chats") == []
    finally:
        await run("drop schema api cascade; drop role anon, backend")
