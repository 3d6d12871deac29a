"""Adds a request's turn to a chat.

- Of several equal requests, exactly one calls the model: the one whose append was acknowledged.
- A request that is repeated or rejected stops nothing, and stores nothing.
"""

import contextlib
import re
from typing import Any

from .._errors import Json, LimitError
from ._answer import AnswerWriter
from ._calls import is_call
from ._chat import Chat, discard, logged
from ._errors import ChatError, chat_error_of, too_large
from ._pace import Pace
from ._request import TurnRequest
from ._state import State, StoredTurn, index_of, title_of
from ._values import dumps, present

_SURROGATE = re.compile("[\ud800-\udfff]")


async def add_turn(
    chat: Chat, known: State, request: TurnRequest, writer: AnswerWriter
) -> tuple[StoredTurn, tuple[Json, ...] | None] | None:
    """Returns the turn, with the model's messages if this request has stored it. None means to try again."""
    if repeated := request.repeated_in(known):
        return repeated, None
    if not known.turns and (request.has_seen_turn or request.expects_store):
        await chat.check_not_moved(was_in_store=request.expects_store)
    previous, is_running = await chat.last_answer(known)
    state = known.after(previous) if previous and known.has_history else known
    entry = chat.entry("turn", writer.answer_id, state.title) | present({"hash": request.hash, "tab": request.tab})
    entry |= request.change_of(state)
    if _is_regeneration(state.messages, entry):
        entry["regenerates"] = True
    if chat.log.size + len(dumps(entry).encode()) > chat.backend.chat_max_bytes:
        raise too_large(chat.backend.chat_max_bytes)
    if previous:
        # An overloaded cluster must reject the question before it changes anything. At a quota, the move makes room.
        try:
            await writer.create()
        except LimitError as error:
            if chat_error_of(error).reason != "quota":
                raise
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


def _is_regeneration(messages: tuple[Json, ...], turn: Json) -> bool:
    """Whether the turn only drops answers and later turns, and leaves its question as it is."""
    at = None if "history" in turn else index_of(messages, turn.get("replaces"))
    if at is None or "message" not in turn:
        return at is not None
    return bool(at < len(messages) - 1 and turn["message"] == messages[at])


async def clean_up(chat: Chat, writer: AnswerWriter, error: ChatError) -> None:
    async with logged(f"clean up {writer.stream.name}"):
        if writer.is_created:
            # The turn may be stored although its append has failed. A retry then finds a failed answer.
            await (writer.stream.close("failed") if error.reason == "unavailable" else writer.stream.delete())
    if error.reason == "quota":
        # The streams that dead backends have left may be what fills the quota.
        with contextlib.suppress(Exception):
            await chat.move_answer()


async def prompt_of(messages: tuple[Json, ...]) -> list[Json]:
    """A copy without what providers reject, which would fail each later turn."""
    pace, copies = Pace(), []
    for message in messages:
        parts = [one for one in message["parts"] if not is_call(one) or one.get("state") != "input-streaming"]
        metadata = message.get("metadata")
        # An incomplete answer may end in an empty text, or in reasoning that leads to nothing.
        if message.get("role") == "assistant" and isinstance(metadata, dict) and metadata.get("closeReason"):
            last = max((at for at, part in enumerate(parts) if _is_result(part)), default=-1)
            parts = [one for at, one in enumerate(parts) if at <= last or one["type"] not in ("text", "reasoning")]
        copies.append(_copy_of(message | {"parts": parts}))
        await pace.step()
    return copies


def _is_result(part: Json) -> bool:
    return bool(part.get("text")) if part["type"] == "text" else part["type"] == "file" or is_call(part)


def _copy_of(value: Any) -> Any:
    """Replaces unpaired surrogates. The copy shares all other strings, because a message may hold photos."""
    if isinstance(value, str):
        is_valid = value.isascii() or not _SURROGATE.search(value)
        return value if is_valid else value.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
    if isinstance(value, dict):
        return {_copy_of(name): _copy_of(each) for name, each in value.items()}
    return [_copy_of(each) for each in value] if isinstance(value, list) else value
