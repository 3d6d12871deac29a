"""The client, and its handle of a stream."""

import contextlib
import math
import ssl
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from ._append_queue import AppendQueues
from ._appends import Appends, NewRecord, message_of
from ._errors import CloseReason, Json, StreamNotFoundError, close_reason_field, close_reason_of
from ._nodes import Nodes, Token
from ._reader import Reader, Record, Start
from ._subscription import set_up_subscription
from ._worker import LeasedRecord, Worker, WorkOptions, default_retry_delay, log_error
from ._writer import Writer

Duration = float | timedelta
"""A number means seconds. Nodes count whole seconds, so it is rounded up."""

_LIST_PAGE_STREAMS = 500
_CONCURRENCY_MAX = 1_000


@dataclass(frozen=True, slots=True)
class StreamInfo:
    name: str
    id: int
    created: datetime
    start_offset: int
    next_offset: int
    close_reason: CloseReason | None
    """None while the stream is open."""
    is_available: bool
    """If False, the offsets and the close are unknown."""


class Client:
    """Share one client in an event loop, and close it with `aclose` or `async with`.

    Args:
        urls: The nodes' URLs, as a list or separated by commas.
        token: A token, or a function that returns one. The function is called again when a node rejects its token.
        tls: For your own certificate authority, or a client certificate.
        retry_for: How long a call is retried while the cluster is unavailable or throttles it.
    """

    def __init__(
        self,
        urls: str | Sequence[str] = "http://127.0.0.1:8400",
        *,
        token: Token | None = None,
        tls: ssl.SSLContext | None = None,
        retry_for: Duration = 60,
    ) -> None:
        listed = [url for url in urls.split(",") if url.strip()] if isinstance(urls, str) else urls
        self._nodes = Nodes(listed, token, tls, seconds_of(retry_for))
        self._appends = Appends(self._nodes)
        self._queues = AppendQueues(self._nodes, self._appends)

    def stream(self, name: str) -> Stream:
        """Makes no call."""
        if not isinstance(name, str):
            raise TypeError(f"Cannot name a stream with {name!r}. Pass a str")
        return Stream(self._nodes, self._appends, self._queues, name)

    async def list(self, prefix: str = "", *, newest_first: bool = False) -> AsyncIterator[StreamInfo]:
        """Yields the streams whose names begin with the prefix, by default in the order of their names."""
        request = {"prefix": prefix, "pageSize": _LIST_PAGE_STREAMS, "pageToken": ""}
        order = {"order": "STREAM_ORDER_NEWEST"} if newest_first else {}
        while True:
            page = await self._nodes.call("StreamService/ListStreams", {**request, **order})
            for stream in page.get("streams", ()):
                yield _info_of(stream)
            if "nextPageToken" not in page:
                return
            request["pageToken"] = page["nextPageToken"]

    async def work(
        self,
        pattern: str,
        name: str,
        handler: Callable[[LeasedRecord], object],
        *,
        order: Literal["stream", "key"],
        start: Literal["earliest", "latest"] = "earliest",
        concurrency: int = 10,
        lease: Duration | None = None,
        retry_delay: Duration | Callable[[int], Duration] = default_retry_delay,
        dead_letters: str | None = None,
        deliveries_max: int | None = None,
        stop_timeout: Duration = 10,
        on_close: Callable[[str, CloseReason], object] | None = None,
        on_error: Callable[[Exception, LeasedRecord], object] = log_error,
    ) -> None:
        """Shares the records of all streams that match the pattern with the other workers of a subscription.

        Creates the subscription if it is missing, and runs until it is cancelled or the client closes. Each record is
        delivered at least once. It is acknowledged when the handler returns, and delivered again if the handler raises.

        Args:
            pattern: A prefix followed by `*`, such as "orders/*".
            name: The subscription's name, which is unique in the cluster.
            order: Whether a record waits for all earlier ones of its stream, or only for those with its key.
            start: Where a new subscription begins.
            concurrency: How many handlers may run at once.
            lease: Time until the records of a dead worker go to another. None means the subscription's setting.
            retry_delay: Delay after a failure, or a function of `deliveries`. By default 1 s, doubling to 5 minutes.
            dead_letters: The stream that gets a record after `deliveries_max` deliveries. It is created if missing.
            stop_timeout: How long a stop waits for running handlers, before it cancels them.
            on_close: A handler for the close of each stream, which follows its records.
            on_error: Gets a handler's exception, or a `WorkError`. If it raises, so does `work`.
        """
        if not pattern.endswith("*"):
            raise ValueError(f'Cannot work on {pattern!r}. Pass a prefix followed by *, such as "orders/*"')
        if order not in ("stream", "key"):
            raise ValueError(f'Cannot work in the order {order!r}. Pass "stream" or "key"')
        if start not in ("earliest", "latest"):
            raise ValueError(f'Cannot work from {start!r}. Pass "earliest" or "latest"')
        if not isinstance(concurrency, int) or not 1 <= concurrency <= _CONCURRENCY_MAX:
            raise ValueError(f"Cannot work with a concurrency of {concurrency!r}. Pass 1 to {_CONCURRENCY_MAX}")
        delay_s = 0 if callable(retry_delay) else seconds_of(retry_delay)
        options = WorkOptions(
            pattern=pattern,
            name=name,
            handler=handler,
            on_close=on_close,
            is_in_order=order == "stream",
            concurrency=concurrency,
            lease_ms=math.ceil(seconds_of(lease or 0) * 1000),
            retry_delay=lambda deliveries: seconds_of(retry_delay(deliveries)) if callable(retry_delay) else delay_s,
            stop_timeout_s=seconds_of(stop_timeout),
            on_error=on_error,
        )
        fixed = {
            "name": name,
            "streams": pattern,
            "pull": True,
            "order": f"PUSH_ORDER_{order.upper()}",
            "events": "PUSH_EVENTS_BOTH" if on_close else "PUSH_EVENTS_RECORDS",
            "from": "1970-01-01T00:00:00Z" if start == "earliest" else None,
        }
        settings = {"deadLetterStream": dead_letters, "deliveriesMax": deliveries_max}
        await set_up_subscription(self._nodes, fixed, settings)
        await Worker(self._nodes, options).run()

    async def aclose(self) -> None:
        """Stops workers. Gives appends, writers and chats 5 s to finish, then closes their streams as failed."""
        await self._nodes.aclose()

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


class Stream:
    def __init__(self, nodes: Nodes, appends: Appends, queues: AppendQueues, name: str) -> None:
        self.name = name
        self._nodes, self._appends, self._queues = nodes, appends, queues

    def writer(
        self, *, timeout: Duration | None = 15, idle_ttl: Duration | None = None, content_type: str | None = None
    ) -> Writer:
        """Creates the stream, and closes it at the end of an `async with`: as done, or as failed after an exception.

        If anyone closes the stream as stopped, the block is cancelled, and the code after it runs. Any other end of the
        stream, and a rejected record, cancel the block too, and raise their error. In an async generator, the block
        ends at its next `write` instead.

        Args:
            timeout: If this process dies, the cluster closes the stream as abandoned after this time.
        """
        return Writer(self._nodes, self._appends, self.name, settings_of(idle_ttl, timeout, content_type))

    async def append(
        self,
        *values: str | bytes | NewRecord | Record,
        expected_offset: int | None = None,
        stream_id: int | None = None,
    ) -> int:
        """Stores the values atomically and once, and returns the offset of the first. Creates a missing stream.

        Concurrent calls share batches, and are stored in the order of the calls. A cancelled call may still be stored.

        Args:
            values: A `NewRecord`, or a `Record` of a read, is stored with its key, headers and time.
            expected_offset: Raise `ConflictError` unless this is the stream's next offset.
            stream_id: Raise `StreamNotFoundError` unless the stream still has this id.
        """
        return await self._queues.append(self.name, [message_of(one) for one in values], expected_offset, stream_id)

    def read(self, start: Start = "earliest", *, follow: bool = False, wait_for_stream: Duration = 0) -> Reader:
        """Iterates over all records that were acknowledged before the call.

        Args:
            start: An offset, a negative number for the last records, a record's `position`, "earliest" or "latest".
            follow: Also wait for new records, until the stream is closed.
            wait_for_stream: How long to wait for the creation of a missing stream.
        """
        return Reader(self._nodes, self.name, start, follow, seconds_of(wait_for_stream))

    async def create(
        self,
        *,
        idle_ttl: Duration | None = None,
        writer_timeout: Duration | None = None,
        content_type: str | None = None,
    ) -> StreamInfo:
        """Succeeds too if the stream exists with the same settings. None means the cluster's default, and 0 never."""
        request = {"name": self.name, "settings": settings_of(idle_ttl, writer_timeout, content_type)}
        stream = (await self._nodes.call("StreamService/CreateStream", request))["stream"]
        self._appends.remember(self.name, stream["id"])
        return _info_of(stream)

    async def describe(self) -> StreamInfo | None:
        """Returns None if the stream doesn't exist."""
        try:
            return _info_of((await self._nodes.call("StreamService/GetStream", {"name": self.name}))["stream"])
        except StreamNotFoundError:
            return None

    async def close(self, reason: Literal["done", "stopped", "failed"] = "done") -> None:
        """Ends the stream for good, unless it is closed already. Its readers and its writer learn the reason."""
        await self._nodes.call(
            "StreamService/CloseStream", {"name": self.name, "closeReason": close_reason_field(reason)}
        )

    async def delete(self) -> None:
        """Succeeds too if the stream doesn't exist."""
        with contextlib.suppress(StreamNotFoundError):
            await self._nodes.call("StreamService/DeleteStream", {"name": self.name})


def settings_of(idle_ttl: Duration | None, writer_timeout: Duration | None, content_type: str | None) -> Json:
    times = {"idleTtlS": idle_ttl, "writerTimeoutS": writer_timeout}
    settings = {name: math.ceil(seconds_of(value)) for name, value in times.items() if value is not None}
    return settings if content_type is None else {**settings, "contentType": content_type}


def seconds_of(duration: Duration) -> float:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not seconds >= 0:
        raise ValueError(f"Cannot use {duration!r} as a duration. Pass a timedelta, or a number of seconds from 0 on")
    return seconds


def _info_of(stream: Json) -> StreamInfo:
    return StreamInfo(
        name=stream["name"],
        id=int(stream.get("id", 0)),
        created=datetime.fromisoformat(stream.get("created", "1970-01-01T00:00:00Z")),
        start_offset=int(stream.get("logStart", 0)),
        next_offset=int(stream.get("highWatermark", 0)),
        close_reason=close_reason_of(stream) if stream.get("closed") else None,
        is_available=stream.get("state") != "STREAM_STATE_UNAVAILABLE",
    )
