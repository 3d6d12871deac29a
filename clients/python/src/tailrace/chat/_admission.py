"""Bounds a backend's memory: the requests for one chat take turns, and each user has a share of the bytes."""

import asyncio
import contextlib
import time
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
_PROGRESS_MIN_BYTES = 64 << 10
_STALL_S = 2
"""An upload has stalled if it gains less than those bytes in this time."""


class Holding:
    """The bytes that one request holds."""

    def __init__(self, user: str, make_room: Callable[[Holding], None]) -> None:
        self.user, self.size = user, 0
        self.evict: Callable[[], bool] | None = None
        """Set while the request's body arrives."""
        self.progress_s, self._progress_size = 0.0, 0
        self._make_room = make_room

    def __call__(self, size: int) -> None:
        """Counts the bytes so far. Raises ChatError if they don't fit."""
        if size <= max(self.size, _SMALL_BYTES):
            return
        self.size = size
        if size >= self._progress_size + _PROGRESS_MIN_BYTES:
            self.progress_s, self._progress_size = time.monotonic(), size
        self._make_room(self)

    @contextlib.contextmanager
    def upload(self, evict: Callable[[], bool]) -> Iterator[None]:
        """Meanwhile, another request that needs the memory may call `evict`, which returns whether the upload ends."""
        self.evict = evict
        try:
            yield
        finally:
            self.evict = None


class Admission:
    def __init__(self, chat_max_bytes: int) -> None:
        self._chat_max_bytes = chat_max_bytes
        self._requests: Counter[str] = Counter()
        self._large: set[Holding] = set()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @contextlib.contextmanager
    def request(self, user: str) -> Iterator[Holding]:
        if self._requests[user] >= _REQUESTS_PER_USER_MAX:
            raise ChatError("unavailable", f"You have {_REQUESTS_PER_USER_MAX} open requests. Try again later.")
        holding = Holding(user, self._make_room)
        self._requests[user] += 1
        try:
            yield holding
        finally:
            self._large.discard(holding)
            self._requests[user] -= 1
            if not self._requests[user]:
                del self._requests[user]

    def _make_room(self, needing: Holding) -> None:
        self._large.add(needing)
        own = [one for one in self._large if one.user == needing.user]
        if not self._fits(own, _CHATS_PER_USER_MAX, needing, idle_s=_STALL_S):
            raise ChatError("unavailable", "The chats that you run at once are too large. Try again later.")
        # Other users get no grace time, or they could keep the memory by stalling in turns.
        if not self._fits(list(self._large), _CHATS_MAX, needing, idle_s=0):
            raise ChatError("unavailable", "The server is busy with other large chats. Try again later.")

    def _fits(self, holdings: list[Holding], chats_max: int, needing: Holding, *, idle_s: float) -> bool:
        """Evicts uploads until the holdings fit, beginning with the one whose last progress is oldest."""
        excess = sum(one.size for one in holdings) - chats_max * self._chat_max_bytes
        for one in sorted(holdings, key=lambda one: one.progress_s) if excess > 0 else ():
            is_idle = one is not needing and time.monotonic() - one.progress_s >= idle_s
            if excess > 0 and is_idle and one.evict and one.evict():
                self._large.discard(one)
                excess -= one.size
        return excess <= 0

    @contextlib.asynccontextmanager
    async def turn(self, chat: str) -> AsyncIterator[None]:
        """Correctness never depends on the lock: each append has its condition."""
        lock = self._locks.setdefault(chat, asyncio.Lock())
        try:
            async with asyncio.timeout(_WAIT_MAX_S):
                await lock.acquire()
        except TimeoutError as cause:
            raise ChatError("unavailable") from cause
        try:
            yield
        finally:
            lock.release()
