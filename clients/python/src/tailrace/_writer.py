"""Writes a stream that always ends: as done, failed or stopped, or as abandoned if this process dies."""

import asyncio
import contextlib
import inspect
import math
import time
from types import FrameType, TracebackType

from ._appends import Appends, bytes_of, records_of
from ._errors import (
    CloseReason,
    InvalidRequestError,
    Json,
    LimitError,
    PermissionDeniedError,
    StreamClosedError,
    StreamExistsError,
    StreamNotFoundError,
    TailraceError,
    UnavailableError,
    close_reason_field,
    close_reason_of,
)
from ._nodes import Nodes

_BUFFER_MAX_BYTES = 256 << 10
_BUFFER_MAX_RECORDS = 5_000
_IDLE_S = 0.15
"""A busy writer needs no keep-alive: its appends are signs of life, and the next one learns of a stop."""
_SENDING_PER_TIMEOUT = 1 / 10
"""An append that takes longer than this part of the timeout may not be reaching the leader."""
_KEEP_ALIVE_MAX_S = 5.0
_FAILURE_WAIT_MAX_S = 5.0
"""How long an exception waits for the close. After that, the close continues in the background."""


class Writer:
    """The context manager that `Stream.writer` returns. It can be entered once."""

    def __init__(self, nodes: Nodes, appends: Appends, name: str, settings: Json) -> None:
        self.close_reason: CloseReason | None = None
        """After the block: why the stream was closed, or None if that is unknown."""
        self._nodes, self._appends, self._name, self._settings = nodes, appends, name, settings
        self._buffer: list[bytes] = []
        self._buffer_bytes = 0
        self._has_work, self._has_room = asyncio.Event(), asyncio.Event()
        self._closing: CloseReason | None = None
        self._error: Exception | None = None
        self._acknowledged_at = time.monotonic()
        self._sent_at = -math.inf
        self._sender: asyncio.Task[None] | None = None
        self._block: asyncio.Task[object] | None = None
        self._may_cancel = self._has_cancelled = False
        self._earlier_cancels = 0
        self._awaits_admission = True
        self._stream_id: str | None = None

    async def write(self, value: str | bytes) -> None:
        """Queues a record, and waits only while the queue is full. Leaving the block waits until all are stored."""
        record = bytes_of(value)
        while not self._error and (self._buffer_bytes >= _BUFFER_MAX_BYTES or len(self._buffer) >= _BUFFER_MAX_RECORDS):
            self._has_room.clear()
            await self._has_room.wait()
        if self._error:
            raise self._error
        if self._block is None:
            raise RuntimeError(f'Cannot write to stream "{self._name}" outside of "async with stream.writer()"')
        self._buffer.append(record)
        self._buffer_bytes += len(record)
        self._has_work.set()

    async def __aenter__(self) -> Writer:
        if self._block or self._closing:
            raise RuntimeError(f'Cannot enter the writer of stream "{self._name}" twice. Call writer() again')
        self._may_cancel = not _is_in_generator(inspect.currentframe())
        await self._open()
        if self._error and self.close_reason != "stopped":
            raise self._error
        self._block = asyncio.current_task()
        if self._block:
            self._earlier_cancels = self._block.cancelling()
        if self._error:
            asyncio.get_running_loop().call_soon(self._cancel_block)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        block, self._block = self._block, None
        is_own = self._has_cancelled and isinstance(error, asyncio.CancelledError)
        if self._has_cancelled and block:
            is_own &= block.uncancel() <= self._earlier_cancels
        has_failed = error is not None and error is not self._error and not is_own
        self._closing = "failed" if error else "done"
        self._has_work.set()
        if self._sender:
            await asyncio.wait([self._sender], timeout=_FAILURE_WAIT_MAX_S if error else None)
        if has_failed:
            return False
        if self.close_reason == "stopped" or (self.close_reason == "done" and not self._error):
            return True
        raise self._error or TailraceError(f'Cannot finish stream "{self._name}": its sender was cancelled')

    async def _open(self) -> None:
        if self._sender or self._error:
            return
        try:
            stream_id, timeout_s = await self._create()
        except StreamClosedError as error:
            return self._end(error)
        self._stream_id = stream_id
        self._acknowledged_at = time.monotonic()
        self._sender = self._nodes.spawn(self._send(stream_id))
        keeper = self._nodes.spawn(self._keep_alive(stream_id, timeout_s))
        self._nodes.writers.add(self._end)
        self._sender.add_done_callback(lambda _: keeper.cancel())
        self._sender.add_done_callback(lambda _: self._nodes.writers.discard(self._end))

    async def _create(self) -> tuple[str, int]:
        """Returns the stream's id and its writer timeout."""
        request = {"name": self._name, "settings": self._settings}
        try:
            created = await self._nodes.call(
                "StreamService/CreateStream", request, awaits_admission=self._awaits_admission
            )
            if created.get("created"):
                return created["stream"]["id"], int(created["stream"]["settings"].get("writerTimeoutS", 0))
            rejection = None
        except (StreamExistsError, PermissionDeniedError) as error:
            rejection = error
        try:
            found = await self._nodes.call("StreamService/KeepAlive", {"name": self._name})
        except StreamNotFoundError as error:
            raise rejection or error from None
        timeout_s = found.get("writerTimeoutS", 0)
        # Without a timeout, readers would wait for ever if this process dies.
        if self._settings.get("writerTimeoutS") and not timeout_s:
            message = f'Cannot write stream "{self._name}" with a timeout: it exists without one'
            hint = "Create it with writer_timeout, let the writer create it, or pass timeout=None"
            raise StreamExistsError(message, {"reason": "STREAM_EXISTS", "todo": hint})
        return found["streamId"], timeout_s

    async def _send(self, stream_id: str) -> None:
        """Has one batch in flight at a time. The last one closes the stream."""
        target = {"stream": self._name, "streamId": stream_id}
        try:
            with self._appends.producer() as producer:
                producer["sequence"] = 0
                while not self.close_reason:
                    await self._has_work.wait()
                    if producer["sequence"] > 0 and not self._closing and self._buffer_bytes < _BUFFER_MAX_BYTES:
                        await self._appends.ticks.next(self)
                    if self._error:
                        raise self._error
                    values, self._buffer, self._buffer_bytes = self._buffer, [], 0
                    self._has_work.clear()
                    self._has_room.set()
                    await self._send_batch(target, producer, values, self._closing)
        except Exception as error:
            self._end(error)
            if not isinstance(error, StreamClosedError | StreamNotFoundError | UnavailableError):
                with contextlib.suppress(Exception):
                    close = {"name": self._name, "streamId": stream_id, "closeReason": close_reason_field("failed")}
                    await self._nodes.call("StreamService/CloseStream", close)
                    self.close_reason = "failed"

    async def _send_batch(self, target: Json, producer: Json, values: list[bytes], closing: CloseReason | None) -> None:
        request = target | {"records": records_of(values)} | ({"producer": dict(producer)} if values else {})
        if closing:
            request |= {"close": True, "closeReason": close_reason_field(closing)}
        self._sent_at = time.monotonic()
        try:
            response = await self._appends.send_joined(request)
        except (InvalidRequestError, LimitError) as error:
            if len(values) < 2 or error.may_be_stored or "retryAfterMs" in error.detail:
                raise
            # The batch may be too large for its stream. Otherwise this keeps the records before the rejected one.
            await self._send_batch(target, producer, values[: len(values) // 2], None)
            return await self._send_batch(target, producer, values[len(values) // 2 :], closing)
        producer["sequence"] += 1
        self._acknowledged_at, self._sent_at = time.monotonic(), -math.inf
        if closing and close_reason_of(response) != closing:
            message = f'Cannot close stream "{self._name}": it is already closed as {close_reason_of(response)}'
            raise StreamClosedError(message, {"reason": "STREAM_CLOSED", "closeReason": response["closeReason"]})
        self.close_reason = closing

    async def _keep_alive(self, stream_id: str, timeout_s: int) -> None:
        """A wait and a late response take half the timeout, which leaves time for another node."""
        wait_s = min(timeout_s / 3 or _KEEP_ALIVE_MAX_S, _KEEP_ALIVE_MAX_S)
        target, keep_alives = {"name": self._name, "streamId": stream_id}, self._appends.keep_alives
        sending_s = max(timeout_s * _SENDING_PER_TIMEOUT, _IDLE_S)
        while not self._error and not self.close_reason:
            busy_s = max(self._acknowledged_at + _IDLE_S, self._sent_at + sending_s) - time.monotonic()
            try:
                if busy_s > 0:
                    await asyncio.sleep(min(busy_s, _IDLE_S))
                elif not await keep_alives.wait(target, wait_s):
                    if self._closing:
                        await asyncio.sleep(_IDLE_S)
                    await keep_alives.send_now(target, wait_s)
            except Exception as error:
                # The sender may be closing the stream itself. A silent writer outlasts an outage.
                if not self._closing and not isinstance(error, UnavailableError):
                    self._end(error)
                await asyncio.sleep(_IDLE_S)

    def _end(self, error: Exception) -> None:
        if self._error:
            return
        self._error = error
        if isinstance(error, StreamClosedError):
            self.close_reason = error.close_reason
        self._has_room.set()
        self._has_work.set()
        self._cancel_block()

    def _cancel_block(self) -> None:
        if self._block and self._may_cancel:
            self._has_cancelled = True
            self._block.cancel()


def _is_in_generator(frame: FrameType | None) -> bool:
    """While a generator is at a `yield`, a cancellation would hit its consumer. Context managers are transparent."""

    def is_plumbing(one: FrameType | None) -> bool:
        return one is not None and (one.f_code.co_name == "__aenter__" or one.f_globals.get("__name__") == "contextlib")

    while frame and (is_plumbing(frame) or is_plumbing(frame.f_back)):
        frame = frame.f_back
    return frame is not None and bool(frame.f_code.co_flags & inspect.CO_ASYNC_GENERATOR)
