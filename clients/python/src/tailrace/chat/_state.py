"""Folds a chat's entries into its messages. A state never changes."""

from dataclasses import dataclass, replace

from .._errors import Json
from ._calls import with_calls_closed
from ._message import with_chunks
from ._values import shortened


@dataclass(frozen=True, slots=True)
class StoredTurn:
    answer_id: str
    hash: str | None = None
    tab: str | None = None
    continues: str | None = None
    close_reason: str | None = None
    """None until the answer has moved into the chat."""


@dataclass(frozen=True, slots=True)
class OldChat:
    """A chat of version 0.3, in which each record has the page's messages."""

    trimmed: int
    stored: list[Json]


@dataclass(frozen=True, slots=True)
class State:
    title: str = ""
    messages: tuple[Json, ...] = ()
    turns: tuple[StoredTurn, ...] = ()
    old: OldChat | None = None
    """Set while all records have the format of version 0.3."""

    @property
    def has_history(self) -> bool:
        """False for a missing chat, and for one that a backend with `history: false` has written."""
        return bool(self.turns) and (self.old is None or bool(self.old.stored))

    @property
    def unmoved_id(self) -> str | None:
        """The id of the last answer, if that is only in its own stream."""
        return self.turns[-1].answer_id if self.turns and self.turns[-1].close_reason is None else None

    def after(self, entry: Json) -> "State":
        answer_id, messages, turns = entry["answerId"], self.messages, self.turns
        match entry.get("type"):
            case None:
                return self._after_old(entry)
            case "turn":
                continues = entry.get("continues")
                if continues is None or "history" in entry:
                    messages = _changed(messages, entry)
                if continues is not None:
                    messages = _answered(messages, continues, {"chunks": entry.get("results", ())})
                turns = (*turns, StoredTurn(answer_id, entry.get("hash"), entry.get("tab"), continues))
            # A trim may have deleted the answer's turn.
            case "answer" if not turns or self.unmoved_id == answer_id:
                last = turns[-1] if turns else StoredTurn(answer_id)
                messages = _answered(messages, last.continues, entry)
                turns = (*turns[:-1], replace(last, close_reason=entry["closeReason"]))
            case "seed":
                messages, turns = tuple(entry["messages"]), (*turns, StoredTurn(answer_id, close_reason="done"))
        return State(entry["title"], messages, turns)

    def _after_old(self, entry: Json) -> "State":
        kept, added, continued, old = entry["kept"], entry["added"], entry.get("continued"), self.old
        if self.turns and old is None:
            # An old backend sees only the notice in a converted chat, so its `kept` would drop everything.
            messages = self.messages
            for message in (one for one in added if one["id"] != "reload"):
                at = index_of(messages, message["id"])
                if at is None or (self.unmoved_id and message["id"] == self.turns[-1].continues):
                    messages = _with_message(messages, message)
                elif message is added[-1] and message["role"] == "user":
                    messages = (*messages[:at], message)
        else:
            trimmed = min(old.trimmed if old else kept, kept)
            old = OldChat(trimmed, (old.stored if old else [])[: kept - trimmed] + added)
            messages = tuple(old.stored)
        turn = StoredTurn(entry["answerId"], continues=continued and continued["id"])
        messages = _with_message(messages, continued) if continued else messages
        return State(entry["title"], messages, (*self.turns, turn), old)


def title_of(messages: tuple[Json, ...]) -> str:
    """The beginning of the first question that has a text."""
    for message in messages:
        text = next((part.get("text") for part in message["parts"] if part["type"] == "text"), None)
        if message.get("role") == "user" and text and isinstance(text, str):
            return shortened(text)
    return ""


def index_of(messages: tuple[Json, ...], message_id: object) -> int | None:
    return next((at for at, message in enumerate(messages) if message["id"] == message_id), None)


def _changed(stored: tuple[Json, ...], turn: Json) -> tuple[Json, ...]:
    messages = stored
    if "history" in turn:
        by_id = {message["id"]: message for message in stored}
        messages = tuple(filter(None, (by_id.get(one) if isinstance(one, str) else one for one in turn["history"])))
    if "replaces" in turn:
        # An unknown message was trimmed, so all others come after it.
        messages = messages[: index_of(messages, turn["replaces"]) or 0]
    kept = tuple(one if one["id"] == turn.get("continues") else with_calls_closed(one) for one in messages)
    return (*kept, turn["message"]) if "message" in turn else kept


def _answered(messages: tuple[Json, ...], continues: str | None, answer: Json) -> tuple[Json, ...]:
    at = max((at for at, message in enumerate(messages) if message["id"] == continues), default=len(messages))
    first = messages[at] if at < len(messages) else None
    message = with_chunks(first, answer["chunks"], answer.get("closeReason", "done"))
    return (*messages[:at], message, *messages[at + 1 :]) if message else messages


def _with_message(messages: tuple[Json, ...], message: Json) -> tuple[Json, ...]:
    at = index_of(messages, message["id"])
    return (*messages, message) if at is None else (*messages[:at], message, *messages[at + 1 :])
