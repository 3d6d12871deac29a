"""The HTTP connections of one event loop. No cancellation leaks one.

httpx loses a connection if a cancellation arrives while it connects or cleans up. So each request runs in a task of its
own, which is cancelled at most once, and never at those points. Each connection has its own httpx transport, which can
be closed whatever its state. A shared one would also visit all its connections for each request.
"""

import asyncio
import ssl
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from typing import Any

import httpx

from ._routes import Route

_REQUESTS_MAX = 1_000
"""Long polls have a limit of the same size, so they can't block other calls."""
_IDLE_MAX_S = 5.0
_HEADERS = {"accept-encoding": "gzip, deflate", "user-agent": f"python-httpx/{httpx.__version__}"}


@dataclass(frozen=True, slots=True)
class Post:
    route: Route
    path: str
    content: bytes
    headers: dict[str, str]
    timeout: httpx.Timeout
    is_poll: bool = False
    read: Callable[[httpx.Response], Awaitable[object]] = httpx.Response.aread


class _Exchange:
    """A request and its response."""

    task: asyncio.Task[httpx.Response]

    def __init__(self) -> None:
        self.may_cancel = True
        self.is_abandoned = False
        self.new_socket: Any = None

    def abandon(self) -> None:
        if self.may_cancel and not self.is_abandoned:
            self.task.cancel()
        self.is_abandoned = True

    async def trace(self, event: str, info: dict[str, Any]) -> None:
        if event.endswith(".connect_tcp.started"):
            self.may_cancel = False
        elif event.endswith(".connect_tcp.complete"):
            # The transport learns of this socket only after the TLS handshake.
            self.may_cancel, self.new_socket = True, info["return_value"]
            if self.is_abandoned:
                raise asyncio.CancelledError


class Connections:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._slots = {is_poll: asyncio.Semaphore(_REQUESTS_MAX) for is_poll in (False, True)}
        self._idle: dict[Route, deque[tuple[float, httpx.AsyncHTTPTransport]]] = {}
        """With the time of the last use, oldest first."""
        self._exchanges: set[_Exchange] = set()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._expiry: asyncio.TimerHandle | None = None

    async def send(self, post: Post) -> httpx.Response:
        """Raises `httpx.RequestError` if no complete response arrives."""
        exchange = _Exchange()
        exchange.task = self._spawn(self._run(post, exchange))
        self._exchanges.add(exchange)
        try:
            await asyncio.wait([exchange.task])
        finally:
            self._exchanges.discard(exchange)
            exchange.abandon()
        if exchange.task.cancelled():
            raise httpx.ReadError("the client is closing")
        return exchange.task.result()

    async def aclose(self) -> None:
        for exchange in self._exchanges:
            exchange.abandon()
        self._close_idle(0)
        while self._tasks:
            await asyncio.wait(self._tasks)
            self._close_idle(0)

    async def _run(self, post: Post, exchange: _Exchange) -> httpx.Response:
        slots = self._slots[post.is_poll]
        try:
            async with asyncio.timeout(post.timeout.pool if slots.locked() else None):
                await slots.acquire()
        except TimeoutError:
            raise httpx.PoolTimeout(f"{_REQUESTS_MAX} requests are open") from None
        try:
            return await self._exchange(post, exchange)
        finally:
            slots.release()

    async def _exchange(self, post: Post, exchange: _Exchange) -> httpx.Response:
        route, url = post.route, httpx.URL(post.route.url + post.path)
        headers = {"host": url.netloc.decode(), **_HEADERS, **post.headers}
        extensions = {"timeout": post.timeout.as_dict(), "trace": exchange.trace}
        if route.address:
            # The certificate is still checked against the name.
            extensions["sni_hostname"] = url.raw_host.decode()
            url = url.copy_with(host=route.address)
        request = httpx.Request("POST", url, content=post.content, headers=headers, extensions=extensions)
        idle = self._idle.get(route)
        proxy = httpx.Proxy(route.proxy.url) if route.proxy else None
        transport = idle.pop()[1] if idle else httpx.AsyncHTTPTransport(verify=self._tls, proxy=proxy)
        try:
            response = await transport.handle_async_request(request)
            response.request = request
            await post.read(response)
        except BaseException:
            exchange.may_cancel = False
            await transport.aclose()
            if exchange.new_socket:
                await exchange.new_socket.aclose()
            raise
        self._idle.setdefault(route, deque()).append((time.monotonic(), transport))
        self._expiry = self._expiry or asyncio.get_running_loop().call_later(_IDLE_MAX_S, self._close_idle, _IDLE_MAX_S)
        return response

    def _close_idle(self, idle_s: float) -> None:
        if self._expiry:
            self._expiry.cancel()
        for route, idle in list(self._idle.items()):
            while idle and time.monotonic() - idle[0][0] >= idle_s:
                self._spawn(idle.popleft()[1].aclose())
            if not idle:
                del self._idle[route]
        self._expiry = asyncio.get_running_loop().call_later(1, self._close_idle, idle_s) if self._idle else None

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.Task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        # Nobody waits for the error of an abandoned exchange.
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
        return task
