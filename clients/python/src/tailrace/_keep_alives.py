"""Lets the keep-alives of many writers wait in a few calls of KeepAliveMany.

An open call can't grow. So a new call replaces the open ones that are no larger than itself, as in a binary counter.
That leaves few calls, and a large one is not sent again for a few newcomers.
"""

import asyncio
import contextlib
import time
from dataclasses import dataclass, field

import httpx

from ._errors import Json
from ._nodes import PATIENCE_S, Nodes

_JOINED_MAX = 500
_GATHER_S = 0.05
_SEPARATE_MAX = 4
"""Up to this many keep-alives have calls of their own."""
_RACED_MAX = 6
"""Limit on the tries of one keep-alive that are open at once."""
_SEPARATE_S = 10.0
"""An older node lacks the RPC, and a proxy may not forward it. For this long, keep-alives travel one by one."""
_PASSING_CODES = ("unauthenticated", "resource_exhausted", "unavailable", "deadline_exceeded", "canceled")
_PASSING_STATUSES = (401, 429, 502, 503, 504)


@dataclass(eq=False)
class _Waiting:
    target: Json
    joined: _Joined
    outcome: asyncio.Future[bool | None]
    """Whether the keep-alive has succeeded. With None, it is sent by itself."""


@dataclass(eq=False)
class _Joined:
    wait_s: float
    unanswered: set[_Waiting] = field(default_factory=set)
    end: float | None = None
    """When the waits end. None until the call is sent."""
    task: asyncio.Task[None] = field(init=False)


class KeepAlives:
    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._all: set[_Joined] = set()
        self._count = 0
        self._separate_until = 0.0

    async def wait(self, target: Json, wait_s: float) -> bool:
        """Waits for the stream's end. After False, `send_now` must find out what has failed."""
        self._count += 1
        try:
            outcome = await self._join(target, wait_s) if time.monotonic() >= self._separate_until else None
            if outcome is None:
                # A retry would wait again, and so learn too late that it has met a frozen node too.
                async with asyncio.timeout(wait_s + _patience_s(wait_s) + _GATHER_S):
                    await self._send(target | {"waitMs": round(wait_s * 1000)}, wait_s)
            return outcome is not False
        except TimeoutError:
            return False
        finally:
            self._count -= 1

    async def send_now(self, target: Json, wait_s: float) -> None:
        """A proxy may keep choosing a frozen node. So with one address, further tries begin beside a silent one."""
        tries: list[asyncio.Task[None]] = []
        try:
            while True:
                tries.append(self._nodes.spawn(self._send(target, wait_s)))
                has_next = len(self._nodes.routes.all) == 1 and len(tries) < _RACED_MAX
                gap_s = wait_s / _RACED_MAX if has_next else None
                done, _ = await asyncio.wait(tries, timeout=gap_s, return_when=asyncio.FIRST_COMPLETED)
                if done:
                    await asyncio.gather(*done)
                    return
        finally:
            for one in tries:
                one.cancel()

    async def _send(self, request: Json, wait_s: float) -> None:
        await self._nodes.call("StreamService/KeepAlive", request, patience_s=_patience_s(wait_s))

    async def _join(self, target: Json, wait_s: float) -> bool | None:
        gathering = (one for one in self._all if one.end is None and one.wait_s == wait_s)
        joined = next((one for one in gathering if 0 < len(one.unanswered) < _JOINED_MAX), None)
        if joined is None:
            new = joined = _Joined(wait_s)
            self._all.add(new)
            new.task = self._nodes.spawn(self._run(new))
            new.task.add_done_callback(lambda _: self._finish(new, False))
        waiting = _Waiting(target, joined, asyncio.get_running_loop().create_future())
        joined.unanswered.add(waiting)
        try:
            return await waiting.outcome
        finally:
            if waiting in waiting.joined.unanswered:
                waiting.joined.unanswered.remove(waiting)
                if not waiting.joined.unanswered:
                    waiting.joined.task.cancel()

    async def _run(self, joined: _Joined) -> None:
        await asyncio.sleep(_GATHER_S)
        if self._count <= _SEPARATE_MAX:
            return self._finish(joined, None)
        wait_s = self._absorb(joined)
        sent = list(joined.unanswered)
        is_missing = False

        def take(message: Json) -> None:
            nonlocal is_missing
            is_missing = "error" in message and message["error"].get("code") not in _PASSING_CODES
            for result in message.get("results", ()):
                waiting = sent[result.get("keepAlive", 0)]
                if waiting in joined.unanswered:
                    _settle(waiting, "kept" in result)

        request = {"keepAlives": [one.target | {"waitMs": round(wait_s * 1000)} for one in sent]}
        timeout_s = wait_s + _patience_s(joined.wait_s)
        path = "/tailrace.v1.StreamService/KeepAliveMany"
        with contextlib.suppress(Exception):
            try:
                # Each result restarts the timeout of the connection.
                async with asyncio.timeout(timeout_s + 1):
                    await self._nodes.stream(path, request, take, timeout_s)
            except httpx.HTTPStatusError as error:
                is_missing = error.response.status_code not in _PASSING_STATUSES
        if is_missing:
            self._separate_until = time.monotonic() + _SEPARATE_S
            self._finish(joined, None)

    def _absorb(self, joined: _Joined) -> float:
        """Takes over the keep-alives of smaller calls. Returns the shortest wait that is left."""
        now = time.monotonic()
        end = now + joined.wait_s
        for other in sorted(self._all, key=lambda one: len(one.unanswered)):
            size, own_size = len(other.unanswered), len(joined.unanswered)
            # A call that is due must meet its own deadline.
            if other.wait_s != joined.wait_s or other.end is None or other.end < now + _GATHER_S:
                continue
            if 0 < size <= min(own_size, _JOINED_MAX - own_size):
                end = min(end, other.end)
                for waiting in other.unanswered:
                    waiting.joined = joined
                joined.unanswered |= other.unanswered
                other.unanswered.clear()
                other.task.cancel()
        joined.end = end
        return end - now

    def _finish(self, joined: _Joined, outcome: bool | None) -> None:
        self._all.discard(joined)
        for waiting in list(joined.unanswered):
            _settle(waiting, outcome)


def _settle(waiting: _Waiting, outcome: bool | None) -> None:
    waiting.joined.unanswered.remove(waiting)
    if not waiting.outcome.done():
        waiting.outcome.set_result(outcome)


def _patience_s(wait_s: float) -> float:
    return min(wait_s / 2, PATIENCE_S)
