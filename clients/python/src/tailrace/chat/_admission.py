"""Bounds a backend's memory: the requests for one chat take turns, and each user has a share of the bytes."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from weakref import WeakValueDictionary

from ._errors import ChatError

_REQUESTS_PER_USER_MAX = 256
_WAIT_MAX_S = 30
_SMALL_BYTES = 256 << 10
"""Stops and plain chats pass beside any upload."""
_CHATS_PER_USER_MAX = 3
_CHATS_MAX = 8
"""These two are in units of the largest chat."""


class Admission:
    def __init__(self, chat_max_bytes: int) -> None:
        self._chat_max_bytes = chat_max_bytes
        self._requests: Counter[str] = Counter()
        self._bytes: Counter[str] = Counter()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @contextlib.contextmanager
    def request(self, user: str) -> Iterator[Callable[[int], None]]:
        """Yields a function that counts the bytes that the request holds so far."""
        if self._requests[user] >= _REQUESTS_PER_USER_MAX:
            raise ChatError("unavailable", f"You have {_REQUESTS_PER_USER_MAX} open requests. Try again later.")
        held = 0

        def hold(size: int) -> None:
            nonlocal held
            if size <= max(held, _SMALL_BYTES):
                return
            self._bytes[user] += size - held
            held = size
            if self._bytes[user] > _CHATS_PER_USER_MAX * self._chat_max_bytes:
                raise ChatError("unavailable", "The chats that you run at once are too large. Try again later.")
            if self._bytes.total() > _CHATS_MAX * self._chat_max_bytes:
                raise ChatError("unavailable", "The server is busy with other large chats. Try again later.")

        self._requests[user] += 1
        try:
            yield hold
        finally:
            for counts, amount in ((self._requests, 1), (self._bytes, held)):
                counts[user] -= amount
                if not counts[user]:
                    del counts[user]

    @contextlib.asynccontextmanager
    async def turn(self, chat: str) -> AsyncIterator[None]:
        """Correctness never depends on the lock: each append has its condition."""
        lock = self._locks.setdefault(chat, asyncio.Lock())
        try:
            await asyncio.wait_for(lock.acquire(), _WAIT_MAX_S)
        except asyncio.TimeoutError as cause:
            raise ChatError("unavailable") from cause
        try:
            yield
        finally:
            lock.release()
