"""`handle_chat` behind a real server, with each store."""

import asyncio
import contextlib
import json
import os
import socket
from types import SimpleNamespace

import httpx
import pytest
import uvicorn
from conftest import contents, until
from psycopg_pool import AsyncConnectionPool
from starlette.applications import Starlette
from starlette.routing import Route

from tailrace import LimitError
from tailrace.chat import ChatError, Chats, handle_chat
from tailrace.chat._gate import BACKLOG_MIN, BACKLOG_MIN_S
from tailrace.chat.postgres import PostgresStore


class App:
    """Its model repeats the question's words. "wait" never ends, and "raise" fails."""

    def __init__(self, client):
        self.client, self.prefix = client, f"users/{os.urandom(4).hex()}/"
        self.prompts, self.cancelled = [], 0

    async def route(self, request):
        return await handle_chat(request, self.chats, prefix=self.prefix, answer=self.answer)

    async def answer(self, turn):
        self.prompts.append(turn.messages)
        yield {"type": "text-start", "id": "t"}
        for word in turn.messages[-1]["parts"][0]["text"].split(" "):
            if word == "raise":
                raise RuntimeError("secret")
            if word == "agent":
                yield SimpleNamespace(model_dump=lambda **_: {"type": "error", "errorText": "secret"})
            if word == "stray":
                yield {"type": "text-delta", "id": "unknown", "delta": word}
            if word == "wait":
                try:
                    await asyncio.Event().wait()
                finally:
                    self.cancelled += 1
            yield {"type": "text-delta", "id": "t", "delta": word}

    def post(self, **body):
        return self.http.stream("POST", "/", content=json.dumps({"id": "c/1", **body}))

    async def call(self, **body):
        async with self.post(**body) as response:
            await response.aread()
        return response

    async def ask(self, text, seen=None, *, leaves=False, **body):
        """Returns the answer's id, or the status of a rejection."""
        message = {"id": f"after-{seen}", "role": "user", "parts": [{"type": "text", "text": text}]}
        async with self.post(message=message, chatIntent={"seen": seen}, **body) as response:
            if response.status_code != 200:
                return response.status_code
            lines = response.aiter_lines()
            first = await anext(lines)
            self.events = "" if leaves else "".join([line async for line in lines])
        return json.loads(first.removeprefix("data: "))["data"]["answerId"]

    async def texts(self):
        messages = await self.chats.read(self.prefix, "c/1")
        return [(one["parts"][0]["text"], *one.get("metadata", {}).values()) for one in messages]

    async def streams(self):
        return [info.name.removeprefix(self.prefix) async for info in self.client.list(self.prefix)]

    async def until_written(self, answer_id):
        async for record in self.client.stream(f"{self.prefix}answers/c_2F1/{answer_id}").read(follow=True):
            if "delta" in record.json():
                return


@contextlib.asynccontextmanager
async def postgres():
    url = os.environ.get("DATABASE_URL") or pytest.skip("DATABASE_URL names no PostgreSQL server")
    async with AsyncConnectionPool(url, min_size=1, max_size=4, open=False) as pool:
        store = PostgresStore(pool)
        await asyncio.gather(store.create_table(), store.create_table())
        yield store


@pytest.fixture(params=["cluster", "postgres"])
async def app(request, client):
    app = App(client)
    async with postgres() if request.param == "postgres" else contextlib.nullcontext() as app.store:
        app.chats = Chats(client, store=app.store, chat_max_bytes=4 << 20)
        listener = socket.create_server(("127.0.0.1", 0))
        server = uvicorn.Server(uvicorn.Config(Starlette(routes=[Route("/", app.route, methods=["POST"])])))
        serving = asyncio.create_task(server.serve([listener]))
        url, headers = f"http://127.0.0.1:{listener.getsockname()[1]}", {"content-type": "application/json"}
        async with httpx.AsyncClient(base_url=url, headers=headers, timeout=60) as app.http:
            yield app
        server.should_exit = True
        await serving


with_postgres = pytest.mark.parametrize("app", ["postgres"], indirect=True)
in_cluster = pytest.mark.parametrize("app", ["cluster"], indirect=True)


async def test_answers_move_into_the_chat_and_reach_the_model(app):
    first = await app.ask("a 😀 \ud83d")
    await app.ask("c", first)
    assert await app.texts() == [("a 😀 \ud83d",), ("a😀\ufffd",), ("c",), ("c",)]
    assert [len(prompt) for prompt in app.prompts] == [1, 3]
    assert await app.streams() == ["live/c_2F1" if app.store else "chats/c_2F1"]


async def test_a_question_that_is_answered_at_once_takes_few_requests(app, proxy):
    async def requests_of(text, seen, **body):
        proxy.methods.clear()
        answer_id = await app.ask(text, seen, **body)
        return answer_id, " ".join(one for one in proxy.methods if not one.startswith("KeepAlive"))

    app.chats = Chats(proxy.client, store=app.store)
    # A process fetches its stamp once.
    await app.ask("first", id="other")
    first, new = await requests_of("a b", None)
    second, later = await requests_of("c", first)
    app.chats = Chats(proxy.client, store=app.store)
    _, elsewhere = await requests_of("d", second)
    if app.store:
        assert new == "Read CreateStream Append Append DeleteStream"
        assert later == "CreateStream Append Append DeleteStream"
        assert elsewhere == "CreateStream Append Append ListStreams DeleteStream"
    else:
        assert new == "CreateStream CreateStream Append Append Append DeleteStream"
        assert later == "CreateStream Append Append Append DeleteStream"
        assert elsewhere == "Read CreateStream Append Append ListStreams Append DeleteStream"
    assert await app.texts() == [("a b",), ("ab",), ("c",), ("c",), ("d",), ("d",)]


async def test_a_backend_that_knows_an_outdated_chat_reads_it(app):
    knowing, first = app.chats, await app.ask("a")
    app.chats = Chats(app.client, store=app.store)
    second = await app.ask("b", first)
    app.chats = knowing
    assert (await app.ask("b", first), await app.ask("c", first), len(app.prompts)) == (second, 409, 2)
    third = await app.ask("c", second)
    await Chats(app.client, store=app.store).delete(app.prefix, "c/1")
    assert await app.ask("d", third) == 410
    await until(lambda: has_no_answers(app))


@in_cluster
async def test_a_late_try_of_the_first_append_does_not_bring_a_deleted_chat_back(app, proxy):
    app.chats = Chats(proxy.client)
    await app.ask("first", id="other")
    with proxy.holding("Append"):
        await app.ask("secret")
    assert await app.texts() == [("secret",), ("secret",)]
    await app.chats.delete(app.prefix, "c/1")
    await proxy.release()
    assert await app.streams() == ["chats/other"]


@in_cluster
async def test_a_first_append_whose_response_is_lost_calls_the_model(app, proxy):
    app.chats = Chats(proxy.client)
    await app.ask("first", id="other")
    proxy.methods.clear()
    proxy.loses_every = 100
    await app.ask("a")
    assert (await app.texts(), proxy.losses) == ([("a",), ("a",)], 1)


@in_cluster
async def test_a_question_that_an_overloaded_cluster_rejects_changes_nothing(app, monkeypatch):
    post, rejections = app.client._nodes._post, []

    async def overloaded(route, method, *others):
        if method.endswith("CreateStream") and rejections:
            raise LimitError("overloaded", {"limit": {"name": "overload_delay_ms"}, "retryAfterMs": rejections.pop()})
        return await post(route, method, *others)

    monkeypatch.setattr(app.client._nodes, "_post", overloaded)
    rejections.append(1)
    # This page doesn't ask again, so the backend waits.
    answer_id = await app.ask("a wait", leaves=True)
    await app.until_written(answer_id)
    rejections.append(7)
    message = {"role": "user", "parts": [{"type": "text", "text": "b"}]}
    response = await app.call(message=message, chatIntent={"seen": answer_id, "retries": True})
    assert (response.status_code, response.json()["retryAfterMs"], len(app.prompts)) == (503, 7, 1)
    assert [info.close_reason async for info in app.client.list(f"{app.prefix}answers/")] == [None]
    await app.call(stopAnswer=answer_id)


async def test_a_backend_whose_creations_are_backlogged_rejects_questions_without_a_request(app, monkeypatch):
    post, held, released = app.client._nodes._post, set(), asyncio.Event()

    async def slow(route, method, request, *others):
        if method.endswith("CreateStream"):
            held.add(str(request))
            await released.wait()
        return await post(route, method, request, *others)

    def ask(chat_id):
        message = {"role": "user", "parts": [{"type": "text", "text": "a"}]}
        return app.call(id=chat_id, message=message, chatIntent={"seen": None, "retries": True})

    monkeypatch.setattr(app.client._nodes, "_post", slow)
    waiting = asyncio.gather(*(ask(f"chat{at}") for at in range(BACKLOG_MIN)))
    await until(lambda: len(held) >= BACKLOG_MIN)
    await asyncio.sleep(BACKLOG_MIN_S)
    rejected = await ask("late")
    assert (rejected.status_code, rejected.json()["retryAfterMs"] > 0, "late" in str(held)) == (503, True, False)
    released.set()
    assert {response.status_code for response in [*await waiting, await ask("late")]} == {200}


async def test_equal_requests_call_the_model_once_and_a_stale_one_changes_nothing(app):
    [answer_id] = set(await asyncio.gather(*(app.ask("a wait", leaves=True) for _ in range(4))))
    await app.until_written(answer_id)
    assert (await app.ask("other"), len(app.prompts), app.cancelled) == (409, 1, 0)
    await app.ask("b", answer_id)
    assert await app.texts() == [("a wait",), ("a", "stopped"), ("b",), ("b",)]


async def test_two_backends_accept_one_of_two_questions(app):
    backends = [app.chats, Chats(app.client, store=app.store)]
    type(app).chats = property(lambda _: backends.append(backends.pop(0)) or backends[0])
    try:
        results = await asyncio.gather(app.ask("a"), app.ask("b"))
    finally:
        del type(app).chats
    assert (results.count(409), len(app.prompts)) == (1, 1)
    await until(lambda: has_no_answers(app))


async def has_no_answers(app):
    return not any(name.startswith("answers/") for name in await app.streams())


async def test_an_answer_outlasts_its_request_until_a_stop_cancels_the_model(app):
    answer_id = await app.ask("a wait", leaves=True)
    await app.until_written(answer_id)
    assert app.cancelled == 0
    assert (await app.call(stopAnswer=answer_id)).status_code == 200
    await until(lambda: app.cancelled == 1)
    assert await has_no_answers(app)
    assert await app.texts() == [("a wait",), ("a", "stopped")]


@in_cluster
@pytest.mark.parametrize(("word", "cause"), [("raise", "secret"), ("agent", "secret"), ("stray", "text-start")])
async def test_a_failed_model_keeps_its_text_and_only_the_log_has_the_cause(app, caplog, word, cause):
    await app.ask(f"a {word}")
    assert await app.texts() == [(f"a {word}",), ("a", "failed")]
    records, _ = await contents(app.client.stream(f"{app.prefix}chats/c_2F1"))
    assert '"errorText":"failed"' in app.events and cause in caplog.text
    assert "secret" not in "".join([app.events, *records])


@in_cluster
async def test_tokens_are_joined(app):
    answer_id = await app.ask(" ".join(["a"] * 500 + ["wait"]), leaves=True)
    await app.until_written(answer_id)
    texts, _ = await contents(app.client.stream(f"{app.prefix}answers/c_2F1/{answer_id}"))
    assert [json.loads(text).get("delta") for text in texts] == [None, None, "a" * 500]
    await app.call(stopAnswer=answer_id)


async def test_a_large_message_is_stored_in_pieces_up_to_the_limit(app):
    text = "😀" * 300_000
    answer_id = await app.ask(text)
    assert await app.texts() == [(text,), (text,)]
    assert [await app.ask("a" * size, answer_id) for size in (3 << 20, 6 << 20)] == [413, 413]


async def test_a_chat_is_renamed_and_deleted_with_its_model(app):
    answer_id = await app.ask("a wait", leaves=True)
    await app.until_written(answer_id)
    await app.chats.rename(app.prefix, "c/1", "😀" * 60)
    with app.chats._open(app.prefix, "c/1") as chat:
        assert (await chat.log.read_on()).title == "😀" * 50
    await app.chats.delete(app.prefix, "c/1")
    await until(lambda: app.cancelled == 1)
    assert (await app.streams(), await app.ask("b", answer_id)) == ([], 410)
    with pytest.raises(ChatError, match="was deleted"):
        await app.chats.rename(app.prefix, "c/1", "Title")


@in_cluster
async def test_a_malformed_request_stores_nothing(app):
    question = {"id": "q", "role": "user", "parts": [{"type": "text", "text": "a"}]}
    bodies = [
        {"id": 1},
        {"id": "x" * 300, "message": question},
        {"message": question, "chatIntent": {"seen": 1}},
        {"message": question | {"role": "system"}},
        {"message": question | {"parts": [{"type": "file", "mediaType": "image/png", "url": "/a.png"}]}},
        {"message": question | {"metadata": float("nan")}},
        {"message": question | {"metadata": json.loads("[" * 200 + "]" * 200)}},
        {"messages": [1]},
        {"stopAnswer": 1},
    ]
    assert [(await app.call(**body)).status_code for body in bodies] == [400] * len(bodies)
    assert (await app.http.post("/", content="{}", headers={"content-type": "text/plain"})).status_code == 415
    assert (await app.call(readChat={})).json() == {"store": False}
    assert await app.streams() == []


@in_cluster
async def test_the_large_chats_of_one_user_share_a_limit(app):
    text = "wait " + "a" * (3 << 20)
    results = [await app.ask(text, leaves=True, id=str(n)) for n in range(5)]
    assert results[-1] == 503
    assert isinstance(await app.ask("a plain question"), str)
    for n in range(5):
        await app.chats.delete(app.prefix, str(n))


@with_postgres
async def test_the_page_reads_and_lists_a_store(app):
    ids = ["a", "b\0\\", "c/1"]
    for chat_id in ids:
        await app.ask(f"in {chat_id}", id=chat_id)
    first = (await app.call(listChats={"limit": 2})).json()
    rest = (await app.call(listChats={"limit": 2, "pageToken": first["nextPageToken"]})).json()
    assert [(one["id"], one["title"]) for one in first["chats"] + rest["chats"]] == [(n, f"in {n}") for n in ids[::-1]]
    assert (await app.call(listChats={"limit": 2, "pageToken": "x"})).status_code == 400
    turn, answer = (await app.call(readChat={})).json()["records"]
    assert (await app.call(readChat={"after": turn["position"]})).json() == {"records": [answer], "more": False}
    assert (await app.call(readChat={"after": "0@other"})).json()["records"] == ["restart", turn, answer]


@with_postgres
async def test_a_database_that_hangs_makes_the_chat_unavailable(app, monkeypatch):
    monkeypatch.setattr("tailrace.chat.postgres._CALL_MAX_S", 0.2)
    async with app.store._pool.connection() as connection:
        await connection.execute("lock table tailrace_chats")
        assert await app.ask("a") == 503


@with_postgres
async def test_chats_move_from_the_cluster_to_a_store(app):
    in_store, app.chats = app.chats, Chats(app.client)
    seen = await app.ask("a")
    await app.ask("b", id="other")
    await app.client.stream(f"{app.prefix}chats/foreign").append("no chat")
    app.chats = in_store
    await app.ask("c", seen)
    await in_store.move_to_store(app.prefix)
    assert await app.texts() == [("a",), ("a",), ("c",), ("c",)]
    assert [one["id"] for one in (await app.call(listChats={"limit": 9})).json()["chats"]] == ["other", "c/1"]
    assert await app.streams() == ["chats/foreign", "live/c_2F1"]
