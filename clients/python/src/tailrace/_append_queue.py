"""Joins the concurrent calls of `Stream.append` into batches, and keeps their order.

A stream has one batch in flight. The calls that are made meanwhile form the next one.
"""

import asyncio
import copy
import itertools
from collections import deque
from dataclasses import dataclass

from ._appends import Appends
from ._errors import ConflictError, InvalidRequestError, Json, LimitError, TailraceError, UnavailableError
from ._nodes import BodyTooLargeError, Nodes

_BATCH_MAX_BYTES = 256 << 10
"""In base64."""
_BATCH_MAX_RECORDS = 5_000
"""A call above these limits is a batch by itself."""


@dataclass(slots=True)
class _Call:
    records: list[Json]
    expected_offset: int | None
    stream_id: int | None
    offset: asyncio.Future[int]
    may_be_stored: bool = False

    def fail(self, error: Exception) -> None:
        if self.offset.done():
            return
        if isinstance(error, TailraceError):
            cause, error = error.__cause__, copy.copy(error)
            error.__cause__, error.may_be_stored = cause, self.may_be_stored
        self.offset.set_exception(error)


class AppendQueues:
    def __init__(self, nodes: Nodes, appends: Appends) -> None:
        self._nodes, self._appends = nodes, appends
        self._queues: dict[str, tuple[deque[_Call], asyncio.Task[None]]] = {}

    async def append(self, name: str, records: list[Json], expected_offset: int | None, stream_id: int | None) -> int:
        loop = self._nodes.bind()
        queue, sender = self._queues.get(name) or (deque(), None)
        if sender is None or sender.done() or sender.get_loop() is not loop:
            queue = deque()
            sender = self._nodes.spawn(self._send_all(name, queue))
            sender.add_done_callback(lambda _: self._end(name, queue))
            self._queues[name] = queue, sender
        call = _Call(records, expected_offset, stream_id, loop.create_future())
        queue.append(call)
        return await call.offset

    async def _send_all(self, name: str, queue: deque[_Call]) -> None:
        """A call stays in the queue until it has its result, or is cancelled."""
        calls_max = _BATCH_MAX_RECORDS
        while batch := _next_batch(queue, calls_max):
            queued = len(queue)
            try:
                await self._send(name, batch)
                calls_max = min(2 * calls_max, _BATCH_MAX_RECORDS)
            except Exception as error:
                if len(batch) > 1 and _may_split(error):
                    calls_max = len(batch) // 2
                    continue
                # The calls behind the batch have waited through the same outage.
                for call in itertools.islice(queue, queued) if _is_outage(error) else batch:
                    call.fail(error)

    async def _send(self, name: str, batch: list[_Call]) -> None:
        """Gives each call its offset. Stops retrying when all calls are cancelled."""
        records = [*call.records for call in batch]
        conditions = {"expectedOffset": batch[0].expected_offset, "streamId": batch[0].stream_id}
        sending = self._nodes.spawn(self._send_once({"stream": name, "records": records, **conditions}))
        asyncio.gather(*(call.offset for call in batch), return_exceptions=True).add_done_callback(sending.cancel)
        try:
            offset = await sending
        except BaseException as error:
            for call in batch:
                call.may_be_stored |= not isinstance(error, TailraceError) or error.may_be_stored
            if isinstance(error, asyncio.CancelledError) and all(call.offset.done() for call in batch):
                return
            raise
        for call in batch:
            if not call.offset.done():
                call.offset.set_result(offset)
            offset += len(call.records)

    async def _send_once(self, request: Json) -> int:
        with self._appends.producer() as producer:
            return int((await self._appends.send(request | {"producer": {**producer, "sequence": 0}}))["startOffset"])

    def _end(self, name: str, queue: deque[_Call]) -> None:
        if name in self._queues and self._queues[name][0] is queue:
            del self._queues[name]
        for call in queue:
            if not call.offset.done():
                call.fail(TailraceError(f'Cannot append to "{name}": the client is closed. Await appends first'))


def _next_batch(queue: deque[_Call], calls_max: int) -> list[_Call]:
    while queue and queue[0].offset.done():
        queue.popleft()
    batch: list[_Call] = []
    records = size = 0
    for call in queue:
        if call.offset.done():
            continue
        records += len(call.records)
        size += sum(len(record["value"] if len(record) == 1 else str(record)) for record in call.records)
        is_full = len(batch) == calls_max or records > _BATCH_MAX_RECORDS or size > _BATCH_MAX_BYTES
        if batch and (is_full or not _may_follow(batch[-1], call)):
            break
        batch.append(call)
    return batch


def _may_follow(last: _Call, call: _Call) -> bool:
    """Whether both calls have the same outcome in one batch as one after the other. The node rejects an empty call."""
    if not last.records or not call.records or last.stream_id != call.stream_id:
        return False
    if isinstance(last.expected_offset, int):
        return call.expected_offset == last.expected_offset + len(last.records)
    return last.expected_offset is None and call.expected_offset is None


def _may_split(error: Exception) -> bool:
    """Whether a part of the rejected batch may succeed, and can't be stored twice.

    A try whose response was lost has the same invalid value, or an expected offset that rules out its parts. But it may
    have met other limits.
    """
    if isinstance(error, LimitError | BodyTooLargeError):
        return not error.may_be_stored and not _is_outage(error)
    return isinstance(error, InvalidRequestError) or (isinstance(error, ConflictError) and error.reason != "FENCED")


def _is_outage(error: Exception) -> bool:
    return isinstance(error, UnavailableError) or (isinstance(error, TailraceError) and "retryAfterMs" in error.detail)
