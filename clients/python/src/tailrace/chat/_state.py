"""Folds a chat's entries into its messages. A state never changes."""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from .._errors import Json
from ._calls import with_calls_closed
from ._chunks import is_content
from ._message import MessageBuilder
from ._old_format import OldChat, merged
from ._values import shortened, values_in


@dataclass(frozen=True, slots=True)
class StoredTurn:
    answer_id: str
    hash: str | None = None
    tab: str | None = None
    continues: str | None = None
    close_reason: str | None = None
    """None until the answer has moved into the chat."""


@dataclass(frozen=True, slots=True)
class State:
    title: str = ""
    messages: tuple[Json, ...] = ()
    turns: tuple[StoredTurn, ...] = ()
    old: OldChat | None = None
    """Set while all records have the format of version 0.3."""
    before_regeneration: tuple[int, list[Json]] | None = None
    """If the last turn regenerates, and has no answer yet: the number of messages that it has kept, and the others."""
    turn_values: int = 0
    """The number of JSON values that turns have stored, including those that edits have dropped."""

    @property
    def has_history(self) -> bool:
        """False for a missing chat, and for one that a backend with `history: false` has written."""
        return bool(self.turns) and (self.old is None or self.old.has_history)

    @property
    def moves_answers(self) -> bool:
        """Otherwise each answer keeps its stream."""
        return self.old is None

    @property
    def unmoved_id(self) -> str | None:
        """The id of the last answer, if that is only in its own stream."""
        return self.turns[-1].answer_id if self.turns and self.turns[-1].close_reason is None else None

    def after(self, entry: Json) -> State:
        fold = Fold(self)
        fold.add(entry)
        return fold.state()


class Fold:
    """An entry takes time in proportion to what it adds or drops."""

    def __init__(self, state: State) -> None:
        self._title, self._turns = state.title, list(state.turns)
        self._messages = _Messages(state.messages)
        self._before_regeneration, self._turn_values = state.before_regeneration, state.turn_values
        self._old = state.old and state.old.copy()

    def state(self) -> State:
        old = self._old and self._old.copy()
        messages = tuple(old.messages() if old else self._messages.get())
        return State(self._title, messages, tuple(self._turns), old, self._before_regeneration, self._turn_values)

    def add(self, entry: Json) -> None:
        answer_id, self._title, turns = entry["answerId"], entry["title"], self._turns
        if "type" in entry and self._old:
            self._messages, self._old = _Messages(self._old.messages()), None
        match entry.get("type"):
            case None:
                self._add_old(entry)
            case "turn":
                continues = entry.get("continues")
                stored = [entry.get("message"), entry.get("results"), *entry.get("history", ())]
                self._turn_values += sum(map(values_in, stored))
                change = self._messages.change(entry) if continues is None or "history" in entry else None
                self._before_regeneration = change if entry.get("regenerates") else None
                if continues is not None:
                    self._messages.add(continues, {"chunks": entry.get("results", ()), "closeReason": "done"})
                turns.append(StoredTurn(answer_id, entry.get("hash"), entry.get("tab"), continues))
            # A trim may have deleted the answer's turn.
            case "answer" if not turns or (turns[-1].answer_id, turns[-1].close_reason) == (answer_id, None):
                last = turns.pop() if turns else StoredTurn(answer_id)
                has_begun = entry["closeReason"] == "done" or any(map(is_content, entry["chunks"]))
                if self._before_regeneration and not has_begun:
                    self._messages.replace_from(*self._before_regeneration)
                else:
                    self._messages.add(last.continues, entry)
                self._before_regeneration = None
                turns.append(replace(last, close_reason=entry["closeReason"]))
            case "seed":
                self._messages, self._before_regeneration = _Messages(entry["messages"]), None
                turns.append(StoredTurn(answer_id, close_reason="done"))

    def _add_old(self, record: Json) -> None:
        if self._turns and self._old is None:
            last = self._turns[-1]
            unmoved_id = None if last.close_reason else last.continues
            self._messages = _Messages(merged(self._messages.get(), record, unmoved_id))
        else:
            self._old = self._old or OldChat(record["kept"])
            self._old.add(record)
        self._before_regeneration = None
        self._turns.append(StoredTurn(record["answerId"], continues=(record.get("continued") or {}).get("id")))


class _Messages:
    def __init__(self, messages: Iterable[Json]) -> None:
        self._list: list[Json] = []
        self._places: dict[str, int] = {}
        """The place of the first message with each id."""
        self._closed_end = 0
        """The messages before this place have no open call."""
        self._building: tuple[str | None, int, MessageBuilder] | None = None
        """The steps of one message share a builder, which copies the message only once."""
        self.replace_from(0, messages)

    def get(self) -> list[Json]:
        if self._building:
            (_, at, builder), self._building = self._building, None
            if builder.message:
                self.replace_from(at, [builder.message, *self._list[at + 1 :]])
        return self._list

    def change(self, turn: Json) -> tuple[int, list[Json]]:
        """Applies a turn. Returns the place of `replaces`, and the messages from there on."""
        messages = self.get()
        if "history" in turn:
            by_id = {message["id"]: message for message in messages}
            named = (by_id.get(one) if isinstance(one, str) else one for one in turn["history"])
            self.replace_from(0, filter(None, named))
        # An unknown message was trimmed, so all others come after it.
        end = self._places.get(turn["replaces"], 0) if "replaces" in turn else len(messages)
        dropped = self.replace_from(end, [turn["message"]] if "message" in turn else [])
        for at in range(self._closed_end, end):
            if messages[at]["id"] != turn.get("continues"):
                messages[at] = with_calls_closed(messages[at])
        if "continues" not in turn:
            self._closed_end = end
        return end, dropped

    def add(self, continues: str | None, step: Json) -> None:
        """Adds a step to a message, or else begins a new message."""
        if continues is None or self._building is None or self._building[0] != continues:
            messages = self.get()
            places = reversed(range(len(messages))) if continues in self._places else ()
            at = next((at for at in places if messages[at]["id"] == continues), len(messages))
            self._building = continues, at, MessageBuilder(messages[at] if at < len(messages) else None)
        self._building[2].add_step(step["chunks"], step["closeReason"])

    def replace_from(self, start: int, messages: Iterable[Json]) -> list[Json]:
        """Returns the dropped messages."""
        dropped = self._list[start:]
        del self._list[start:]
        for message in dropped:
            if self._places.get(message["id"], -1) >= start:
                del self._places[message["id"]]
        self._closed_end = min(self._closed_end, start)
        for message in messages:
            self._places.setdefault(message["id"], len(self._list))
            self._list.append(message)
        return dropped


def title_of(messages: tuple[Json, ...]) -> str:
    """The beginning of the first question that has a text."""
    for message in messages:
        text = next((part.get("text") for part in message["parts"] if part["type"] == "text"), None)
        if message.get("role") == "user" and text and isinstance(text, str):
            return shortened(text)
    return ""


def index_of(messages: tuple[Json, ...], message_id: object) -> int | None:
    return next((at for at, message in enumerate(messages) if message["id"] == message_id), None)
