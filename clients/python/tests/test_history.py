"""What a chat keeps when an answer ends early, and what long or odd chats cost."""

import asyncio
import json
import sys

import pytest
from conftest import until
from test_chat import app, postgres  # noqa: F401

from tailrace.chat import ChatError, Chats
from tailrace.chat._log import ChatLog
from tailrace.chat._records import ChatRecord


def question(text, message_id="q"):
    return {"id": message_id, "role": "user", "parts": [{"type": "text", "text": text}]}


async def ask(app, message, seen, **intent):  # noqa: F811
    response = await app.call(message=message, chatIntent={"seen": seen, **intent})
    assert response.status_code == 200, response.text
    return json.loads(response.text.split("\n")[0].removeprefix("data: "))["data"]["answerId"]


def failing_after(*chunks):
    async def answer(_):
        for chunk in chunks:
            yield chunk
        raise RuntimeError("The model is overloaded")

    return answer


@pytest.mark.parametrize(
    "chunks", [(), ({"type": "start-step"}, {"type": "text-start", "id": "t"})], ids=["at once", "after its start"]
)
async def test_a_regeneration_that_fails_keeps_the_good_answer(app, chunks):  # noqa: F811
    seen = await ask(app, question("two", "r"), await ask(app, question("one"), None))
    good = await app.chats.read(app.prefix, "c/1")
    working, app.answer = app.answer, failing_after(*chunks)
    seen = await ask(app, question("one"), seen)
    assert await app.chats.read(app.prefix, "c/1") == good

    app.answer = working
    await ask(app, question("three", "s"), seen)
    assert app.prompts[-1] == [*good, question("three", "s")]


async def test_a_regeneration_that_has_begun_replaces_the_answer(app):  # noqa: F811
    seen = await ask(app, question("one"), None)
    app.answer = failing_after({"type": "text-start", "id": "t"}, {"type": "text-delta", "id": "t", "delta": "new"})
    await ask(app, question("one"), seen)
    assert await app.texts() == [("one",), ("new", "failed")]


@pytest.mark.parametrize("chunks", [(), ({"type": "text-start", "id": "t"},)], ids=["no chunk", "an empty text"])
async def test_a_stop_before_any_text_leaves_a_marked_empty_answer(app, chunks):  # noqa: F811
    async def silent(_):
        for chunk in chunks:
            yield chunk
        await asyncio.Event().wait()

    working, app.answer = app.answer, silent
    stopped = await app.ask("one", leaves=True)
    stream = app.client.stream(f"{app.prefix}answers/c_2F1/{stopped}")

    async def is_written():
        return (await stream.describe()).next_offset >= 2 * len(chunks)

    await until(is_written)
    await app.call(stopAnswer=stopped)
    app.answer = working
    await app.ask("two", stopped)
    empty = {"id": stopped, "role": "assistant", "parts": [], "metadata": {"closeReason": "stopped"}}
    assert app.prompts[-1][1:-1] == [empty]


async def test_a_backend_without_the_store_names_it(app, caplog):  # noqa: F811
    async with postgres() as store:
        without = Chats(app.client)
        app.chats = without
        seen = await app.ask("one")
        app.chats = Chats(app.client, store=store)
        seen = await app.ask("two", seen)
        app.chats = without
        response = await app.call(message=question("three"), chatIntent={"seen": seen})
        assert (response.status_code, "store" in response.json()["message"]) == (503, True)
        for call in (without.read, without.delete):
            with pytest.raises(ChatError, match="store"):
                await call(app.prefix, "c/1")

        await app.client.stream(f"{app.prefix}live/c_2F1").delete()
        response = await app.call(message=question("three"), chatIntent={"seen": None, "store": True})
        assert (response.status_code, "store" in response.json()["message"]) == (503, True)
        response = await app.call(message=question("three"), chatIntent={"seen": seen})
        assert (response.status_code, "store" in response.json()["message"]) == (410, True)
        with pytest.raises(ChatError, match="store"):
            await without.read(app.prefix, "c/1")

        await app.ask("a second chat")
        await Chats(app.client, store=store).move_to_store(app.prefix)
        assert "already has another chat" in caplog.text


@pytest.mark.parametrize("depth", [950, 5_000])
async def test_a_stored_question_of_any_depth_does_not_block_its_chat(app, depth):  # noqa: F811
    turn = {"chatId": "c/1", "answerId": "a", "title": "", "type": "turn", "hash": "h", "message": question('[\\"')}
    text = json.dumps(turn).removesuffix("}}") + f', "metadata": {"[" * depth}"]"{"]" * depth}}}}}'
    await app.client.stream(f"{app.prefix}chats/c_2F1").append(text)
    await ask(app, question("two", "r"), "a")
    assert [one["parts"] for one in app.prompts[-1]] == [question('[\\"')["parts"], [], question("two")["parts"]]


def questions(at):
    chunks = [{"type": "start", "messageId": f"a{at}"}, {"type": "text-start", "id": "t"}]
    return {"message": question("one", f"q{at}")}, chunks


def steps(at):
    call = {"type": "tool-input-available", "toolCallId": f"c{at}", "toolName": "browse", "input": {}}
    result = {"type": "tool-output-available", "toolCallId": f"c{at - 1}", "output": 1}
    turn = {"continues": "a", "results": [result]} if at else {"message": question("one")}
    return turn, [{"type": "start", "messageId": "a"}, {"type": "start-step"}, call]


class Records:
    def __init__(self, count, turn_at):
        self.texts = []
        for at in range(count):
            header, (turn, chunks) = {"chatId": "c", "answerId": f"a{at}", "title": ""}, turn_at(at)
            self.texts.append(json.dumps(header | {"type": "turn", "hash": "h"} | turn))
            self.texts.append(json.dumps(header | {"type": "answer", "chunks": chunks, "closeReason": "done"}))

    async def read(self, _):
        for at, text in enumerate(self.texts):
            yield ChatRecord(text, f"{at}@1")


@pytest.mark.parametrize("turn_at", [questions, steps])
async def test_ten_times_the_turns_take_ten_times_the_work(turn_at):
    async def calls_for(count):
        log, calls = ChatLog(Records(count, turn_at), lambda _: None), 0

        def count_call(*_):
            nonlocal calls
            calls += 1

        sys.setprofile(count_call)
        try:
            state = await log.read_on()
        finally:
            sys.setprofile(None)
        assert len(state.turns) == count
        return calls

    assert await calls_for(500) < 13 * await calls_for(50)
