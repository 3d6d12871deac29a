"""The records of version 0.3, each of which has the page's messages."""

from .._errors import Json

_NOTICE = {"id": "reload", "role": "assistant", "parts": [{"type": "text", "text": "Reload the page."}]}
FOR_OLD_PAGES = {"kept": 0, "added": [_NOTICE]}
"""With these fields in each new record, an old page shows the notice, and an old backend can append."""


class OldChat:
    """A chat all of whose records are old."""

    def __init__(self, trimmed: int) -> None:
        self._trimmed = trimmed
        self._stored: list[Json] = []
        self._continued: Json | None = None

    @property
    def has_history(self) -> bool:
        return bool(self._stored)

    def copy(self) -> OldChat:
        other = OldChat(self._trimmed)
        other._stored, other._continued = list(self._stored), self._continued
        return other

    def add(self, record: Json) -> None:
        self._trimmed, self._continued = min(self._trimmed, record["kept"]), record.get("continued")
        self._stored[record["kept"] - self._trimmed :] = record["added"]

    def messages(self) -> list[Json]:
        return _with_message(self._stored, self._continued)


def merged(messages: list[Json], record: Json, unmoved_message_id: str | None) -> list[Json]:
    """An old backend sees only the notice in a converted chat, so its `kept` would drop everything."""
    for message in (one for one in record["added"] if one["id"] != _NOTICE["id"]):
        at = _index_of(messages, message)
        if at == len(messages) or message["id"] == unmoved_message_id:
            messages = _with_message(messages, message)
        elif message is record["added"][-1] and message["role"] == "user":
            messages = [*messages[:at], message]
    return _with_message(messages, record.get("continued"))


def _with_message(messages: list[Json], message: Json | None) -> list[Json]:
    if message is None:
        return messages
    at = _index_of(messages, message)
    return [*messages[:at], message, *messages[at + 1 :]]


def _index_of(messages: list[Json], message: Json) -> int:
    return next((at for at, one in enumerate(messages) if one["id"] == message["id"]), len(messages))
