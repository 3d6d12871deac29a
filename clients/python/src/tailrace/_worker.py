"""Processes the records of a pattern together with the other workers of a subscription.

Each of `concurrency` loops takes one lease at a time, and runs its handlers one after the other.
"""

import asyncio
import contextlib
import inspect
import logging
import math
import random
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ._errors import CloseReason, Json, LimitError, TailraceError, UnavailableError, close_reason_of
from ._nodes import PATIENCE_S, Nodes
from ._reader import Position, Record, fields_of
from ._subscription import find_subscription

_CALLS_MAX = 8
_WAIT_MS = 3_000
_ORDERED_LEASE_RECORDS = 32
"""A crash counts against all records of a lease."""
_ACKNOWLEDGE_AFTER_S = 0.05
"""The records that finish within this time share a request."""
_RENEW_MIN_S = 5.0
"""Time to leave a silent node, even if a blocking handler has used up the lease."""
_UNDO_MAX_S = 3.0
_FAILED_UNDO_MAX_S = 12.0
_LEASE_PATIENCE_S = 0.5
"""It doubles with each try, and a load balancer may send several tries to a frozen node."""
_RELEASE_MAX_S = 1.0
"""After the deadline of a stop, the worker has this long to release its records."""
_RETRY_MAX_S = 300
_DELAY_MAX_S = 12 * 3600


@dataclass(frozen=True, slots=True, kw_only=True)
class LeasedRecord(Record):
    stream: str
    deliveries: int
    """Including this one. If it is above 1, another worker may have started on the record."""


class PermanentError(Exception):
    """Raise this in a handler if another try is pointless. The record goes to the dead letters at once.

    Without a dead-letter stream, it is acknowledged once `on_error` has succeeded.
    """


class WorkError(TailraceError):
    """A lease was lost, an acknowledgement failed, or a stop cancelled the handler. The record may run again."""


def default_retry_delay(deliveries: int) -> float:
    return min(2.0 ** min(deliveries - 1, 20), _RETRY_MAX_S)


def log_error(error: Exception, record: LeasedRecord) -> None:
    logging.getLogger("tailrace").error('Record %d of "%s" has failed', record.offset, record.stream, exc_info=error)


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkOptions:
    pattern: str
    name: str
    handler: Callable[[LeasedRecord], object]
    on_close: Callable[[str, CloseReason], object] | None
    is_in_order: bool
    concurrency: int
    lease_ms: int
    retry_delay: Callable[[int], float]
    stop_timeout_s: float
    on_error: Callable[[Exception, LeasedRecord], object]


class _Lease:
    def __init__(self, nodes: Nodes, name: Json, response: Json) -> None:
        self.waiting = [_record_of(response, received) for received in response["records"]]
        """The first one may be running."""
        self.done: list[LeasedRecord] = []
        """Not acknowledged yet."""
        self.close_reason = close_reason_of(response) if "closeReason" in response else None
        """Set if the only record stands for the close of its stream."""
        self._nodes, self._lease_ms = nodes, response["leaseMs"]
        self._name = name | {"streamId": response["streamId"], "leaseId": response["leaseId"]}
        self._renewed = time.monotonic()
        self._acknowledge_at = math.inf

    @property
    def due_in_s(self) -> float:
        return min(self._acknowledge_at, self._renewed + self._lease_ms / 3000) - time.monotonic()

    def succeed(self) -> None:
        self.done.append(record := self.waiting.pop(0))
        # After a redelivery, the next record may be the one that has crashed a worker.
        delay_s = _ACKNOWLEDGE_AFTER_S if record.deliveries == 1 else 0
        self._acknowledge_at = min(self._acknowledge_at, time.monotonic() + delay_s)

    async def keep(self) -> None:
        """Acknowledges what is done, and extends the rest if that is due."""
        left_s = self._renewed + self._lease_ms / 1000 - time.monotonic()
        try:
            async with asyncio.timeout(max(left_s, _RENEW_MIN_S)):
                await self._keep()
        except TimeoutError:
            raise UnavailableError("Cannot extend the lease: no node has responded in time") from None

    async def _keep(self) -> None:
        await self.acknowledge()
        if self.due_in_s <= 0:
            begin = time.monotonic()
            await self.change("ConsumerService/ExtendLease", self.waiting, leaseMs=self._lease_ms)
            self._renewed = begin

    async def acknowledge(self) -> None:
        await self.change("ConsumerService/AcknowledgeRecords", self.done)
        self.done, self._acknowledge_at = [], math.inf

    async def change(self, method: str, records: list[LeasedRecord], **fields: object) -> None:
        request = self._name | fields | {"offsets": [record.offset for record in records]}
        # A repeated release would report its records as lost.
        patience_s = PATIENCE_S if method.endswith("ReleaseRecords") else _LEASE_PATIENCE_S
        if records and (await self._nodes.call(method, request, patience_s=patience_s)).get("lostOffsets"):
            hint = "Raise lease, and don't block the event loop"
            raise WorkError("The record may run again: its lease was lost", {"todo": hint})


class Worker:
    def __init__(self, nodes: Nodes, options: WorkOptions) -> None:
        self._nodes, self._options = nodes, options
        self._name = {"stream": options.pattern, "group": options.name}
        self._free_calls = asyncio.Semaphore(_CALLS_MAX)
        self._calls: set[asyncio.Task[Json]] = set()
        self._handlers: set[asyncio.Task[None]] = set()
        self._active = 0
        """The loops that have a call or a lease."""
        self._is_isolating = False
        """Whether a loop has a record that may have crashed a worker. Nothing else starts until it is finished."""
        self._changed = asyncio.Event()
        self._stopping = asyncio.Event()
        self._failure: Exception | None = None

    async def run(self) -> None:
        running = self._nodes.spawn(self._run())
        try:
            await asyncio.wait([running])
        finally:
            self._stop()
            await asyncio.wait([running])
        if self._failure:
            raise self._failure

    async def _run(self) -> None:
        loops = [self._nodes.spawn(self._loop()) for _ in range(self._options.concurrency)]
        self._nodes.workers.add(self._stop)
        try:
            await self._stopping.wait()
            await asyncio.wait(loops, timeout=self._options.stop_timeout_s)
            for handler in self._handlers:
                handler.cancel()
            await asyncio.wait(loops, timeout=_RELEASE_MAX_S)
        finally:
            self._nodes.workers.discard(self._stop)
            for task in (*loops, *self._handlers):
                task.cancel()

    def _stop(self) -> None:
        self._stopping.set()
        self._interrupt()

    def _interrupt(self) -> None:
        for call in self._calls:
            call.cancel()
        self._changed.set()

    async def _until(self, holds: Callable[[], bool]) -> None:
        while not holds() and not self._stopping.is_set():
            self._changed.clear()
            await self._changed.wait()

    async def _loop(self) -> None:
        failed_tries = 0
        try:
            while not self._stopping.is_set():
                try:
                    await self._take_lease(failed_tries)
                    failed_tries = 0
                except UnavailableError, LimitError:
                    failed_tries = min(failed_tries + 1, 5)
                    with contextlib.suppress(TimeoutError):
                        await asyncio.wait_for(self._stopping.wait(), 0.05 * 2**failed_tries * random.uniform(0.5, 1))
        except Exception as error:
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        self._failure = self._failure or error
        self._stop()

    async def _take_lease(self, failed_tries: int) -> None:
        is_active = is_alone = False
        try:
            async with self._free_calls:
                await self._until(lambda: not self._is_isolating)
                is_active, self._active = True, self._active + 1
                response = {} if self._stopping.is_set() else await self._receive(failed_tries)
            if "records" not in response:
                return
            lease = _Lease(self._nodes, self._name, response)
            if response.get("alone") and not self._is_isolating:
                is_alone = self._is_isolating = True
                self._interrupt()
            await self._process(lease, is_alone)
        finally:
            self._active -= is_active
            self._is_isolating &= not is_alone
            self._changed.set()

    async def _receive(self, failed_tries: int) -> Json:
        """Undoes a call that fails or is interrupted, because it may have leased records."""
        name = self._name | {"receiveId": str(secrets.randbits(64))}
        max_records = _ORDERED_LEASE_RECORDS if self._options.is_in_order else 1
        request = name | {"maxRecords": max_records, "waitMs": _WAIT_MS, "leaseMs": self._options.lease_ms}
        patience_s = PATIENCE_S * 2**failed_tries
        call = self._nodes.spawn(self._nodes.call("ConsumerService/ReceiveRecords", request, patience_s=patience_s))
        self._calls.add(call)
        await asyncio.wait([call])
        self._calls.discard(call)
        if call.cancelled() or getattr(call.exception(), "may_be_stored", False):
            with contextlib.suppress(TailraceError, TimeoutError):
                async with asyncio.timeout(_UNDO_MAX_S if call.cancelled() else _FAILED_UNDO_MAX_S):
                    await self._nodes.call("ConsumerService/ReleaseRecords", name, patience_s=_LEASE_PATIENCE_S)
        return {} if call.cancelled() else call.result()

    async def _process(self, lease: _Lease, is_alone: bool) -> None:
        """Stops at the first failure, and gives the later records back."""
        try:
            if is_alone:
                await self._keep_during(lease, self._nodes.spawn(self._until(lambda: self._active == 1)))
            while lease.waiting:
                if lease.due_in_s <= 0:
                    await lease.keep()
                if self._stopping.is_set() or self._is_isolating != is_alone or not await self._handle(lease):
                    break
            await lease.acknowledge()
        except TailraceError as cause:
            error = cause if isinstance(cause, WorkError) else WorkError(f"The record may run again: {cause}")
            for record in lease.done or lease.waiting[:1]:
                await self._report(error, record)
        with contextlib.suppress(TailraceError):
            await lease.change("ConsumerService/ReleaseRecords", lease.waiting, undelivered=True)

    async def _keep_during(self, lease: _Lease, task: asyncio.Task[None]) -> None:
        """Cancels the task if the lease is lost."""
        try:
            while not (await asyncio.wait([task], timeout=lease.due_in_s))[0]:
                await lease.keep()
        finally:
            if task.cancel():
                await asyncio.wait([task])

    async def _handle(self, lease: _Lease) -> bool:
        """Runs the first waiting record. Returns whether the next one may follow."""
        record, on_close = lease.waiting[0], self._options.on_close
        handler = asyncio.create_task(
            _call(on_close, record.stream, lease.close_reason)
            if on_close and lease.close_reason
            else _call(self._options.handler, record)
        )
        self._handlers.add(handler)
        handler.add_done_callback(self._handlers.discard)
        await self._keep_during(lease, handler)
        error = WorkError("The record may run again: its handler was cancelled") if handler.cancelled() else None
        failure = error or handler.exception()
        if failure is not None and not isinstance(failure, Exception):
            raise failure
        is_reported = failure is not None and await self._report(failure, record)
        is_dead = isinstance(failure, PermanentError)
        # Without dead letters, the report is the only trace of the failure.
        if failure is None or (is_dead and is_reported and not await self._has_dead_letters()):
            lease.succeed()
            return True
        await lease.acknowledge()
        del lease.waiting[0]
        with contextlib.suppress(TailraceError):
            if handler.cancelled() and self._stopping.is_set():
                # Unlike a release, an expiry doesn't count as a failure of the record.
                await lease.change("ConsumerService/ExtendLease", [record], leaseMs=1000)
            else:
                delay_ms = math.ceil(min(self._options.retry_delay(record.deliveries), _DELAY_MAX_S) * 1000)
                text = f"{type(failure).__name__}: {failure}"[:500].encode(errors="replace").decode()
                await lease.change(
                    "ConsumerService/ReleaseRecords", [record], delayMs=delay_ms, dead=is_dead, error=text
                )
        return False

    async def _has_dead_letters(self) -> bool:
        subscription = await find_subscription(self._nodes, self._options.name)
        return subscription is None or "deadLetterStream" in subscription or "deadLetterStreamHidden" in subscription

    async def _report(self, error: Exception, record: LeasedRecord) -> bool:
        """Returns whether `on_error` has succeeded."""
        try:
            await _call(self._options.on_error, error, record)
        except Exception as failure:
            self._fail(failure)
            return False
        return True


async def _call(function: Callable[..., object], *arguments: Any) -> None:
    result = function(*arguments)
    if inspect.isawaitable(result):
        await result


def _record_of(response: Json, received: Json) -> LeasedRecord:
    offset, record = int(received.get("offset", 0)), received.get("record", {})
    # A close has no append time.
    append_time = datetime.fromisoformat(received["appendTime"]) if "appendTime" in received else None
    return LeasedRecord(
        offset=offset,
        position=Position(offset + 1, int(response["streamId"])),
        stream=response["stream"],
        deliveries=received["deliveries"],
        **fields_of(record, append_time),
    )
