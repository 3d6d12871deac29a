"""Sends appends, each with a producer, so that a retry is stored once.

The writers of a process send at common ticks, in one AppendMany. Its cost then doesn't grow with their number.
"""

import asyncio
import base64
import contextlib
import os
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from ._errors import Json, StreamNotFoundError, TailraceError
from ._keep_alives import KeepAlives
from ._nodes import PATIENCE_S, Nodes
from ._reader import Record
from ._ticks import Ticks

_JOINED_MAX_APPENDS = 150
_JOINED_MAX_BYTES = 48 << 10
_IDLE_PRODUCERS_MAX = 1_000
_LAST_STREAMS_MAX = 10_000

_Waiting = tuple[Json, "asyncio.Future[Json | None]"]


@dataclass(frozen=True, slots=True)
class NewRecord:
    """A record to append. Text is encoded as UTF-8."""

    value: str | bytes
    key: str | bytes | None = None
    headers: Mapping[str, str | bytes] | Sequence[tuple[str, str | bytes]] = ()
    time: datetime | None = None
    """The event time, with a time zone."""


class Appends:
    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._idle_producers: list[tuple[str, int]] = []
        self._last_ids: dict[str, str] = {}
        self.ticks = Ticks()
        self.keep_alives = KeepAlives(nodes)
        self._open: list[_Waiting] | None = None
        self._open_bytes = 0

    @contextlib.contextmanager
    def producer(self) -> Iterator[Json]:
        """A stream remembers only so many producers. So an id is used again, with the next epoch."""
        producer_id, epoch = self._idle_producers.pop() if self._idle_producers else (_base64(os.urandom(16)), 0)
        yield {"id": producer_id, "epoch": epoch}
        # After a failure the id is dropped, because its append may still be on its way.
        if len(self._idle_producers) < _IDLE_PRODUCERS_MAX and epoch < 2**31:
            self._idle_producers.append((producer_id, epoch + 1))

    def remember(self, name: str, stream_id: str) -> None:
        self._last_ids.pop(name, None)
        self._last_ids[name] = stream_id
        if len(self._last_ids) > _LAST_STREAMS_MAX:
            del self._last_ids[next(iter(self._last_ids))]

    async def send(self, request: Json) -> Json:
        """Names the stream of the last append, unless that is gone. So a late try can't create it again."""
        name, may_be_stored = request["stream"], False
        if request["streamId"] is None and (last_id := self._last_ids.get(name)):
            try:
                return await self._nodes.call("LogService/Append", request | {"streamId": last_id})
            except StreamNotFoundError as error:
                self._last_ids.pop(name, None)
                may_be_stored = error.may_be_stored
        try:
            response = await self._nodes.call("LogService/Append", request)
        except TailraceError as error:
            error.may_be_stored |= may_be_stored
            raise
        self.remember(name, response["streamId"])
        return response

    async def send_joined(self, request: Json) -> Json:
        """Joins the appends of one turn of the event loop. One that fails there is retried by itself."""
        size = sum(len(record["value"]) + 16 for record in request["records"])
        is_full = self._open_bytes + size > _JOINED_MAX_BYTES
        # The end of an event loop may have cancelled the open request.
        if not self._open or self._open[0][1].done() or is_full or len(self._open) == _JOINED_MAX_APPENDS:
            self._open, self._open_bytes = [], 0
            self._nodes.spawn(self._send_all(self._open))
        result: asyncio.Future[Json | None] = asyncio.get_running_loop().create_future()
        self._open.append((request, result))
        self._open_bytes += size
        begin = time.monotonic()
        response = await result or await self._nodes.call("LogService/Append", request)
        self.ticks.note_round_trip(time.monotonic() - begin)
        return response

    async def _send_all(self, appends: list[_Waiting]) -> None:
        if self._open is appends:
            self._open = None
        try:
            if len(appends) > 1:
                await self._post(appends)
        except Exception:
            pass
        finally:
            for _, result in appends:
                if not result.done():
                    result.set_result(None)

    async def _post(self, appends: list[_Waiting]) -> None:
        def take(message: Json) -> None:
            for one in message.get("results", ()):
                _, result = appends[one.get("append", 0)]
                if not result.done():
                    result.set_result(one.get("appended"))

        request = {"appends": [request for request, _ in appends]}
        await self._nodes.stream("/tailrace.v1.LogService/AppendMany", request, take, PATIENCE_S)


def bytes_of(value: str | bytes) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    raise TypeError(
        f"Cannot store a value of type {type(value).__name__}. Pass str or bytes, such as json.dumps(value)"
    )


def message_of(record: str | bytes | NewRecord | Record) -> Json:
    if not isinstance(record, NewRecord | Record):
        return {"value": _base64(bytes_of(record))}
    message = message_of(record.value)
    if record.key is not None:
        message["key"] = _base64(bytes_of(record.key))
    if headers := record.headers.items() if isinstance(record.headers, Mapping) else record.headers:
        if not all(isinstance(name, str) for name, _ in headers):
            raise TypeError("Cannot store a header whose name is not a str")
        message["headers"] = [{"name": name, "value": _base64(bytes_of(value))} for name, value in headers]
    if record.time is not None:
        if record.time.utcoffset() is None:
            raise ValueError(f"Cannot store the time {record.time}: it has no time zone. Give it a tzinfo")
        message["time"] = record.time.astimezone(UTC).isoformat().replace("+00:00", "Z")
    return message


def records_of(values: Iterable[bytes]) -> list[Json]:
    return [{"value": _base64(value)} for value in values]


def _base64(value: bytes) -> str:
    return base64.b64encode(value).decode()
