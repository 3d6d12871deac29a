"""The moments at which the writers of a client send. The rules are those of src/client/append/ticks.ts."""

import asyncio
import math
import time

_TICK_MAX_S = 0.05
_PROMPT_WRITERS = 8
"""Each busy writer beyond these lengthens the tick."""
_S_PER_WRITER = 0.002
_WINDOW_S = 0.2
"""A writer is busy if it has had records in the current window of this length, or in the last one."""
_ROUND_TRIP_WEIGHT = 1 / 16


class Ticks:
    def __init__(self) -> None:
        self._next: asyncio.Future[None] | None = None
        self._last_at = self._window_end = -math.inf
        self._round_trip_s = 0.0
        self._writers: set[int] = set()
        self._last_count = 0

    async def next(self, writer: object) -> None:
        """Returns at once if the last tick is long enough ago."""
        loop, now = asyncio.get_running_loop(), time.monotonic()
        self.note(writer, now)
        if self._next is None or self._next.done() or self._next.get_loop() is not loop:
            self._last_at = max(self._last_at + self.length_s, now)
            self._next = loop.create_future()
            loop.call_later(self._last_at - now, self._next.set_result, None)
        await asyncio.shield(self._next)

    @property
    def length_s(self) -> float:
        """A tick lasts at least a round trip, so a far or busy node gets fewer requests."""
        writers = max(len(self._writers), self._last_count)
        return min(max((writers - _PROMPT_WRITERS) * _S_PER_WRITER, self._round_trip_s), _TICK_MAX_S)

    def note(self, writer: object, now: float) -> None:
        if now >= self._window_end:
            self._last_count = len(self._writers) if now < self._window_end + _WINDOW_S else 0
            self._writers, self._window_end = set(), now + _WINDOW_S
        self._writers.add(id(writer))

    def note_round_trip(self, seconds: float) -> None:
        self._round_trip_s += (min(seconds, 2 * _TICK_MAX_S) - self._round_trip_s) * _ROUND_TRIP_WEIGHT
