"""Adds a request's turn to a chat.

- Of several equal requests, exactly one calls the model: the one whose append was acknowledged.
- A request that is repeated or rejected stops nothing, and stores nothing.
"""

import contextlib
import json

from .._errors import Json
from ._answer import AnswerWriter
from ._calls import is_call
from ._chat import Chat, discard, logged
from ._errors import ChatError, too_large
from ._request import TurnRequest
from ._state import State, StoredTurn, title_of
from ._values import dumps, present


async def add_turn(
    chat: Chat, known: State, request: TurnRequest, writer: AnswerWriter
) -> tuple[StoredTurn, tuple[Json, ...] | None] | None:
    """Returns the turn, with the model's messages if this request has stored it. None means to try again."""
    if repeated := request.repeated_in(known):
        return repeated, None
    previous, is_running = await chat.last_answer(known)
    state = known.after(previous) if previous and known.has_history else known
    entry = chat.entry("turn", writer.answer_id, state.title) | present({"hash": request.hash, "tab": request.tab})
    entry |= request.change_of(state)
    if chat.log.size + len(dumps(entry).encode()) > chat.backend.chat_max_bytes:
        raise too_large(chat.backend.chat_max_bytes)
    if previous and is_running:
        await chat.stop(previous["answerId"])
        return None
    if previous and known.has_history:
        if await chat.append(previous):
            await discard(chat.answer(previous["answerId"]))
        return None
    after = state.after(entry)
    # A title that the user has not chosen follows an edit of the first question.
    if state.title == title_of(state.messages):
        entry["title"] = title_of(after.messages)
    # The answer exists before a page can learn of it, so the writer timeout covers a crash at any later point.
    await writer.create()
    return (after.turns[-1], after.messages) if await chat.append(entry) else None


async def clean_up(chat: Chat, writer: AnswerWriter, error: ChatError) -> None:
    async with logged(f"clean up {writer.stream.name}"):
        if writer.is_created:
            # The turn may be stored although its append has failed. A retry then finds a failed answer.
            await (writer.stream.close("failed") if error.reason == "unavailable" else writer.stream.delete())
    if error.reason == "quota":
        # The streams that dead backends have left may be what fills the quota.
        with contextlib.suppress(Exception):
            await chat.move_answer()


def prompt_of(messages: tuple[Json, ...]) -> list[Json]:
    """A copy without what would fail each later turn: unpaired surrogates, and calls whose input was cut off."""
    text = json.dumps(messages, ensure_ascii=False)
    copies: list[Json] = json.loads(text.encode("utf-16", "surrogatepass").decode("utf-16", "replace"))
    for message in copies:
        message["parts"] = [
            one for one in message["parts"] if not is_call(one) or one.get("state") != "input-streaming"
        ]
    return copies
