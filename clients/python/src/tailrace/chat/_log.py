"""Reads and appends a chat's entries, wherever its records are."""

from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import NamedTuple

from .._errors import Json
from ._errors import ChatError
from ._old_format import FOR_OLD_PAGES
from ._pace import Pace
from ._records import Records
from ._state import Fold, State
from ._stored_json import loads
from ._values import dumps, join, split

_RECORD_TRIES_MAX = 1_000
"""Each of these tries has lost to a piece of another writer."""


class Snapshot(NamedTuple):
    state: State
    size: int
    position: str | None


class ChatLog:
    """A chat, as far as it was read. `on_size` gets its bytes after each record, and may raise."""

    def __init__(self, records: Records, on_size: Callable[[int], None]) -> None:
        self.records = records
        self.size = 0
        self.appended = 0
        """The number of entries that were appended through this object."""
        self._fold = Fold(State())
        self._on_size = on_size
        self._position: str | None = None
        self._pieces: dict[str, list[str]] = {}

    def state(self) -> State:
        return self._fold.state()

    def snapshot(self) -> Snapshot:
        return Snapshot(self.state(), self.size, self._position)

    def restore(self, snapshot: Snapshot) -> None:
        """Pieces without their commit are lost. Their writer begins again, because an entry has followed them."""
        self._on_size(snapshot.size)
        self._fold, self.size, self._position = Fold(snapshot.state), snapshot.size, snapshot.position

    async def read_on(self) -> State:
        pace = Pace()
        async for record in self.records.read(self._position):
            if record is None:
                self._fold, self.size, self._position, self._pieces = Fold(State()), 0, None, {}
                continue
            self.size += len(record.text.encode())
            self._on_size(self.size)
            if entry := join(self._pieces, loads(record.text)):
                self._fold.add(entry)
            self._position = record.position
            await pace.step()
        return self._fold.state()

    async def append(
        self, entry: Json, check_room: Callable[[int], Awaitable[None]], created: datetime | None = None
    ) -> bool:
        """Returns False if the chat has changed since it was read."""
        header = {name: entry[name] for name in ("chatId", "answerId", "title")} | FOR_OLD_PAGES
        parts, size, pace = split(entry), 0, Pace()
        if len(parts) > 1:
            for part in parts:
                size += len(dumps(header | part).encode())
                await pace.step()
            await check_room(size)
        position = self._position
        for part in parts:
            text = dumps(header | part)
            position = await self._append_record(position, text, entry["title"], created)
            if position is None:
                return False
        self.appended += 1
        # The next read gets an entry that took pieces.
        if len(parts) == 1:
            self._fold.add(loads(text))
            self.size, self._position = self.size + len(text.encode()), position
        return True

    async def _append_record(self, after: str | None, text: str, title: str, created: datetime | None) -> str | None:
        """Another writer's pieces are no conflict. Otherwise two uploads would restart each other for ever."""
        for _ in range(_RECORD_TRIES_MAX):
            if position := await self.records.append(after, text, title, created):
                return position
            tried = after
            async for other in self.records.read(tried):
                if other is None or loads(other.text).get("type") != "piece":
                    return None
                after = other.position
            if after == tried:
                return None
        raise ChatError("unavailable")
