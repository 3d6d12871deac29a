"""Reads a stream without gaps or repeats, across nodes and restarts."""

import asyncio
import base64
import json
import time
from collections import deque
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from ._errors import CloseReason, Json, StreamNotFoundError, close_reason_of
from ._nodes import Nodes

_POLL_MS = 5_000
_CREATION_POLL_S = 0.1


@dataclass(frozen=True, slots=True)
class Position:
    """The place after a record. A read from it fails if the stream was replaced, or has lost earlier records."""

    offset: int
    stream_id: int
    digest: str = ""


@dataclass(frozen=True, slots=True)
class Record:
    offset: int
    value: bytes
    key: bytes | None
    position: Position
    headers: tuple[tuple[str, bytes], ...] = ()
    """Names and values, in the writer's order. A name may occur more than once."""
    time: datetime | None = None
    """The writer's event time, or else the append time."""

    @property
    def text(self) -> str:
        return self.value.decode()

    def json(self) -> Any:
        return json.loads(self.value)


Start = int | Position | Literal["earliest", "latest"]


class Reader:
    """The iterator that `Stream.read` returns. After an error or its end, iterating again continues where it was."""

    def __init__(self, nodes: Nodes, name: str, start: Start, follow: bool, wait_for_stream_s: float) -> None:
        self.close_reason: CloseReason | None = None
        """Set when the iteration has reached the end of a closed stream."""
        self._nodes, self._follows = nodes, follow
        self._request: Json = {"stream": name, "previousDigest": "", **_start_fields(start)}
        self._missing_until = time.monotonic() + wait_for_stream_s
        self._records: deque[Record] = deque()
        self._response: Json | None = None
        self._end_offset: int | None = None

    def __aiter__(self) -> Reader:
        return self

    async def __anext__(self) -> Record:
        while not self._records:
            if self._response and self._response.get("closed"):
                self.close_reason = close_reason_of(self._response)
                raise StopAsyncIteration
            if self._end_offset is not None and self._request["start"]["offset"] >= self._end_offset:
                self._end_offset = None
                raise StopAsyncIteration
            await self._read()
        return self._records.popleft()

    async def _read(self) -> None:
        is_first = self._response is None if self._follows else self._end_offset is None
        mode = {"consistency": "CONSISTENCY_LINEARIZABLE"} if is_first else {"waitMs": _POLL_MS}
        try:
            response = await self._nodes.call("LogService/Read", {**self._request, **mode})
        except StreamNotFoundError:
            if "streamId" in self._request or time.monotonic() >= self._missing_until:
                raise
            return await asyncio.sleep(_CREATION_POLL_S)
        stream_id = int(response.get("streamId", 0))
        for batch in response.get("batches", ()):
            append_time = datetime.fromisoformat(batch["appendTime"])
            for offset, record in enumerate(batch["records"], int(batch.get("startOffset", 0))):
                position = Position(offset + 1, stream_id, batch["digest"])
                self._records.append(Record(offset=offset, position=position, **fields_of(record, append_time)))
        end = Position(int(response.get("nextOffset", 0)), stream_id, response.get("digest", ""))
        self._request |= _start_fields(end)
        self._response = response
        if is_first and not self._follows:
            self._end_offset = int(response.get("highWatermark", 0))


def fields_of(record: Json, append_time: datetime | None) -> dict[str, Any]:
    return {
        "value": base64.b64decode(record.get("value", "")),
        "key": base64.b64decode(record["key"]) if "key" in record else None,
        "headers": tuple((one["name"], base64.b64decode(one.get("value", ""))) for one in record.get("headers", ())),
        "time": datetime.fromisoformat(record["time"]) if "time" in record else append_time,
    }


def _start_fields(start: Start) -> Json:
    if isinstance(start, Position):
        return {"start": {"offset": start.offset}, "streamId": start.stream_id, "previousDigest": start.digest}
    if start in ("earliest", "latest"):
        return {"start": {start: True}}
    if isinstance(start, int):
        return {"start": {"offset": start} if start >= 0 else {"beforeEnd": -start}}
    raise ValueError(f'Cannot read from {start!r}. Pass an offset, a record\'s position, "earliest" or "latest"')
