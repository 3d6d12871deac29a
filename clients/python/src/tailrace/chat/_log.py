"""Reads and appends a chat's entries, wherever its records are."""

from collections.abc import Awaitable, Callable
from datetime import datetime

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


class ChatLog:
    """A chat, as far as it was read. `on_size` gets its bytes after each record, and may raise."""

    def __init__(self, records: Records, on_size: Callable[[int], None]) -> None:
        self.records = records
        self.size = 0
        self._fold = Fold(State())
        self._on_size = on_size
        self._position: str | None = None
        self._pieces: dict[str, list[str]] = {}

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
            position = await self._append_record(position, dumps(header | part), entry["title"], created)
            if position is None:
                return False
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
