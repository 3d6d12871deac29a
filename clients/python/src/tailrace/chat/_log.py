"""Reads and appends a chat's entries, wherever its records are."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from datetime import datetime

from .._errors import Json
from ._errors import ChatError
from ._records import Records
from ._state import State
from ._values import dumps, join, split

_NOTICE = {"id": "reload", "role": "assistant", "parts": [{"type": "text", "text": "Reload the page."}]}
_FOR_OLD_PAGES = {"kept": 0, "added": [_NOTICE]}
_RECORD_TRIES_MAX = 1_000
"""Each of these tries has lost to a piece of another writer."""
_RECORDS_PER_PAUSE = 20
"""A long chat must not hold up the answers that are being written."""


class ChatLog:
    """A chat, as far as it was read. `on_size` gets its bytes after each record, and may raise."""

    def __init__(self, records: Records, on_size: Callable[[int], None]) -> None:
        self.records = records
        self.state, self.size = State(), 0
        self._on_size = on_size
        self._position: str | None = None
        self._pieces: dict[str, list[str]] = {}

    async def read_on(self) -> State:
        count = 0
        async for record in self.records.read(self._position):
            if record is None:
                self.state, self.size, self._position, self._pieces = State(), 0, None, {}
                continue
            self.size += len(record.text.encode())
            self._on_size(self.size)
            if entry := join(self._pieces, json.loads(record.text)):
                self.state = self.state.after(entry)
            self._position, count = record.position, count + 1
            if count % _RECORDS_PER_PAUSE == 0:
                await asyncio.sleep(0)
        return self.state

    async def append(
        self, entry: Json, check_room: Callable[[int], Awaitable[None]], created: datetime | None = None
    ) -> bool:
        """Returns False if the chat has changed since it was read."""
        header = {name: entry[name] for name in ("chatId", "answerId", "title")}
        texts = [dumps(header | _FOR_OLD_PAGES | part) for part in split(entry)]
        if len(texts) > 1:
            await check_room(sum(len(text.encode()) for text in texts))
        position = self._position
        for text in texts:
            position = await self._append_record(position, text, entry["title"], created)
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
                if other is None or json.loads(other.text).get("type") != "piece":
                    return None
                after = other.position
            if after == tried:
                return None
        raise ChatError("unavailable")
