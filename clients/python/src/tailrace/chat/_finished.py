"""The chats whose last turn this backend has finished, so that their next question needs no read."""

import time

from ._log import Snapshot

_CHATS_MAX_BYTES = 16 << 20
_CHAT_MAX_BYTES = 256 << 10
_CHAT_MIN_BYTES = 4 << 10
KEPT_MAX_S = 60
"""After a chat's last read. Limits how long the model gets trimmed messages."""


class FinishedChats:
    def __init__(self) -> None:
        self._chats: dict[str, tuple[Snapshot, float]] = {}
        self._bytes = 0

    def add(self, name: str, snapshot: Snapshot, until_s: float) -> None:
        self.take(name)
        if snapshot.size <= _CHAT_MAX_BYTES:
            self._chats[name] = snapshot, until_s
            self._bytes += snapshot.size + _CHAT_MIN_BYTES
        while self._chats:
            oldest, (_, oldest_until_s) = next(iter(self._chats.items()))
            if self._bytes <= _CHATS_MAX_BYTES and oldest_until_s > time.monotonic():
                break
            self.take(oldest)

    def take(self, name: str) -> tuple[Snapshot, float] | None:
        """Removes a chat. Returns it with the end of its time, unless that has passed."""
        if found := self._chats.pop(name, None):
            self._bytes -= found[0].size + _CHAT_MIN_BYTES
        return found if found and found[1] > time.monotonic() else None
