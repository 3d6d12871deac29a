"""Calls a cluster by the Connect protocol, with JSON.

All calls go to one node, which forwards them as needed. After a failure, they go to the node that has failed least
recently. Calls are retried as `_repeats.py` allows.
"""

import asyncio
import functools
import inspect
import json
import random
import re
import ssl
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

import httpx

from ._connections import Connections, Post
from ._errors import AuthenticationError, Json, TailraceError, UnavailableError, error_in, is_overload
from ._repeats import GUARDS, NO_STAMP, SENT_ONCE, STAMP_HEADER, STAMP_TRIES_MAX, UNKNOWN_STREAM_ID
from ._routes import Route, Routes

Token = str | Callable[[], str | Awaitable[str]]

PATIENCE_S = 2.0
"""A node that is silent for this long may be frozen. Each further round of the nodes waits twice as long."""
_PATIENCE_MAX_S = 16.0
_UPLOAD_MIN_BYTES_PER_S = 32_000
_FIRST_CONTACT_MAX_S = 2.0
"""A client that has never reached a node probably has a wrong address."""
_BACKOFF_MAX_S = 1.0
_CLOSE_MAX_S = 5.0
_STAMPS_MAX = 100

_stamps: dict[str, str] = {}
"""By cluster. All clients of a process share them, so a client for each request needs no further try."""


class _NoNodeError(UnavailableError):
    """The address has given no sign of a node."""


class BodyTooLargeError(TailraceError):
    """A proxy has rejected the request for its size."""


class Nodes:
    def __init__(self, urls: Sequence[str], token: Token | None, tls: ssl.SSLContext | None, retry_s: float) -> None:
        self._urls = sorted({_checked(url) for url in urls})
        if not self._urls:
            raise ValueError("Cannot connect without an address. Pass the URL of a node, such as http://localhost:8400")
        self._token = token
        self._headers = _headers_with(token) if token is not None and not callable(token) else None
        self._retry_s = retry_s
        self._has_reached = False
        self._cluster = ",".join(self._urls)
        self._tls = tls or httpx.create_ssl_context()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._is_closed = False

    def bind(self) -> asyncio.AbstractEventLoop:
        """Connections belong to an event loop. After `asyncio.run` has ended one, the next gets its own."""
        loop = asyncio.get_running_loop()
        if loop is self._loop:
            return loop
        if self._loop and not self._loop.is_closed():
            raise RuntimeError("Cannot use a client in two event loops at once. Create one for each loop")
        self._loop, self._renewing = loop, asyncio.Lock()
        self._tasks: set[asyncio.Task[Any]] = set()
        self.writers: set[Callable[[Exception], None]] = set()
        """Ends each open writer."""
        self.workers: set[Callable[[], None]] = set()
        """Stops each running worker."""
        self._connections = Connections(self._tls)
        self._closing: asyncio.Task[None] | None = None
        return loop

    @functools.cached_property
    def routes(self) -> Routes:
        """Created at the first call, because an application may set the variables of a proxy after its imports."""
        return Routes(self._urls)

    async def call(
        self, method: str, request: Json, *, patience_s: float = PATIENCE_S, awaits_admission: bool = True
    ) -> Json:
        """Retries until a node responds with a result or a permanent error."""
        if GUARDS[method] == "streamId" and "streamId" not in request:
            try:
                return await self._repeat(method, request | {"streamId": UNKNOWN_STREAM_ID}, patience_s)
            except TailraceError as error:
                if error.reason != "STREAM_REPLACED":
                    raise
                request = request | {"streamId": error.detail["streamId"]}
        return await self._repeat(method, request, patience_s, awaits_admission)

    async def _repeat(self, method: str, request: Json, patience_s: float, awaits_admission: bool = True) -> Json:
        self.bind()
        begin = time.monotonic()
        stamp = {STAMP_HEADER: _stamps.get(self._cluster, NO_STAMP)} if GUARDS[method] == "stamp" else {}
        stamp_tries = 1
        causes: dict[Route, TailraceError] = {}
        may_be_stored, may_renew, tries = False, callable(self._token), 0
        while True:
            headers, route = await self.headers(), await self.routes.choose()
            wait_s = min(patience_s * 2 ** min(tries // len(self.routes.all), 8), _PATIENCE_MAX_S)
            try:
                return await self._post(route, method, request, headers | stamp, wait_s)
            except TailraceError as error:
                may_be_stored |= error.may_be_stored
                error.may_be_stored = may_be_stored
                if error.reason == "STALE_STAMP" and stamp_tries < STAMP_TRIES_MAX:
                    if len(_stamps) >= _STAMPS_MAX:
                        _stamps.clear()
                    stamp[STAMP_HEADER] = _stamps[self._cluster] = error.detail["stamp"]
                    stamp_tries += 1
                    continue
                if isinstance(error, AuthenticationError) and may_renew:
                    may_renew = False
                    self._headers = None if self._headers is headers else self._headers
                    continue
                if isinstance(error, AuthenticationError) and not headers:
                    error.hint = "Pass token= to Client, or a client certificate in tls="
                if isinstance(error, UnavailableError):
                    self.routes.leave(route)
                elif "retryAfterMs" not in error.detail or (is_overload(error) and not awaits_admission):
                    raise
                if may_be_stored and method in SENT_ONCE:
                    raise
                causes[route], tries = error, tries + 1
                untried = [one for one in self.routes.all if one not in causes]
                has_tried_all = not untried or not isinstance(error, UnavailableError)
                backoff_s = min(0.025 * 2 ** min(tries, 8), _BACKOFF_MAX_S) * random.uniform(0.5, 1)
                pause_s = max(backoff_s, error.detail.get("retryAfterMs", 0) / 1000) if has_tried_all else 0
                is_wrong = not self._has_reached and all(isinstance(one, _NoNodeError) for one in causes.values())
                elapsed_s = time.monotonic() + pause_s - begin
                if is_wrong and has_tried_all and elapsed_s > _FIRST_CONTACT_MAX_S:
                    raise _unreachable(causes, may_be_stored) from error
                # Even without retries, "localhost" must reach a node that listens on only one of its addresses.
                has_next = isinstance(error, _NoNodeError) and any(one.url == route.url for one in untried)
                if elapsed_s > self._retry_s and not (has_next and tries < len(self.routes.all)):
                    raise _exhausted(error, causes, tries)  # noqa: B904
            await asyncio.sleep(pause_s)
            if request.get("producer", {}).get("sequence") == 0 and may_be_stored:
                request["producer"]["retryAgeMs"] = round((time.monotonic() - begin) * 1000) + 1

    async def _post(self, route: Route, method: str, request: Json, headers: dict[str, str], patience_s: float) -> Json:
        upload_s = sum(len(record["value"]) for record in request.get("records", ())) / _UPLOAD_MIN_BYTES_PER_S
        timeout = httpx.Timeout(patience_s + upload_s + request.get("waitMs", 0) / 1000, connect=patience_s)
        content = json.dumps(request, separators=(",", ":")).encode()
        headers = headers | {"content-type": "application/json"}
        post = Post(route, f"/tailrace.v1.{method}", content, headers, timeout, is_poll=bool(request.get("waitMs")))
        try:
            response = await self.send(post)
        except httpx.RequestError as cause:
            is_silent = isinstance(cause, httpx.ReadTimeout | httpx.WriteTimeout | httpx.PoolTimeout)
            why = f"no response in {timeout.read:.1f} s" if is_silent else _why(cause)
            error: TailraceError = (UnavailableError if is_silent else _NoNodeError)(f"Cannot call {route}: {why}")
            error.hint = route.hint
            error.may_be_stored = not isinstance(cause, httpx.ConnectError | httpx.ConnectTimeout | httpx.ProxyError)
            raise error from cause
        try:
            body = response.json()
        except ValueError:
            body = None
        if response.status_code == 200 and isinstance(body, dict):
            self._has_reached = True
            if not body.get("stale"):
                return body
            self.routes.leave(route)
            if request.get("waitMs"):
                return body
            raise UnavailableError(f"Cannot call {route}: the node has lost contact with its cluster")
        error = error_in(body) or _foreign(route, response.status_code)
        self._has_reached |= bool(error.detail)
        fate = error.detail.get("fate")
        error.may_be_stored = fate == "FATE_UNKNOWN" or (fate is None and response.status_code >= 500)
        raise error

    async def stream(self, path: str, request: Json, take: Callable[[Json], None], timeout_s: float) -> None:
        """Makes one try of a server-streaming call. `take` also gets the last message, which has any error."""

        async def read(response: httpx.Response) -> None:
            response.raise_for_status()
            # Each message has a byte of flags and four bytes of length.
            data = b""
            async for chunk in response.aiter_bytes():
                data += chunk
                while len(data) >= (end := 5 + int.from_bytes(data[1:5], "big")):
                    take(json.loads(data[5:end]))
                    data = data[end:]

        message = json.dumps(request, separators=(",", ":")).encode()
        content = b"\0" + len(message).to_bytes(4, "big") + message
        headers = {**await self.headers(), "content-type": "application/connect+json"}
        route = await self.routes.choose()
        timeout = httpx.Timeout(timeout_s, connect=min(timeout_s, PATIENCE_S))
        try:
            await self.send(Post(route, path, content, headers, timeout, read=read))
        except httpx.RequestError:
            self.routes.leave(route)

    async def send(self, post: Post) -> httpx.Response:
        if self._is_closed:
            raise TailraceError("Cannot call the cluster: the client is closed. Create a new one")
        return await self._connections.send(post)

    async def headers(self) -> dict[str, str]:
        """Asks for a token at the first call, and after a node has rejected it."""
        if self._headers is None and callable(self._token):
            async with self._renewing:
                if self._headers is None:
                    token = self._token()
                    self._headers = _headers_with(await token if inspect.isawaitable(token) else token)
        return self._headers or {}

    def spawn[Result](self, work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        """Runs work that outlasts the cancellation of its caller. It begins after the caller's next `await`."""
        self.bind()
        # With an eager task factory, create_task would begin the work at once.
        task = asyncio.Task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def aclose(self) -> None:
        """Continues if its caller is cancelled."""
        self.bind()
        self._closing = self._closing or asyncio.Task(self._close())
        await asyncio.shield(self._closing)

    async def _close(self) -> None:
        for stop in list(self.workers):
            stop()
        await self._until_idle()
        for end in list(self.writers):
            end(TailraceError("Cannot finish the stream: the client is closing", {"todo": "Leave writers first"}))
        await self._until_idle()
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
        await self._until_idle()
        self.routes.close()
        await self._connections.aclose()

    async def _until_idle(self) -> None:
        end = time.monotonic() + _CLOSE_MAX_S
        while self._tasks and time.monotonic() < end:
            await asyncio.wait(self._tasks, timeout=end - time.monotonic())


def _checked(url: str) -> str:
    bare = url.strip().rstrip("/")
    if not re.fullmatch(r"https?://[^\s/@?#]+(/[^\s?#]*)?", bare, re.IGNORECASE):
        shown = re.sub(r"[^/]*@", "", url)
        raise ValueError(f"Cannot connect to {shown!r}: it is not a node's URL. Write it like http://localhost:8400")
    return bare


def _headers_with(token: str) -> dict[str, str]:
    """Accepts a token as files and variables have it. httpx would quote an invalid header in its error."""
    if not isinstance(token, str):
        raise TypeError(f"Cannot use a token of type {type(token).__name__}. Pass a str")
    match = re.fullmatch(r"""[\s\ufeff"']*(?:Bearer )?([\w.~+/=-]+)[\s"']*""", token, re.ASCII)
    if match is None:
        raise ValueError("Cannot use the token: it is empty, or has spaces or special characters. Copy it again")
    return {"authorization": f"Bearer {match[1]}"}


def _why(error: BaseException) -> str:
    """The innermost error names the cause, such as a refused connection or an unknown certificate."""
    why = f"{type(error).__name__}: {error}".rstrip(": ")
    inner = error.__cause__ or error.__context__
    return _why(inner) if isinstance(inner, Exception) and str(inner) else why


def _foreign(route: Route, status: int) -> TailraceError:
    message = f"Cannot call {route}: its response with status {status} is not from a node"
    if status == 413:
        return BodyTooLargeError(message, {"todo": "Raise the body limit of the proxy"})
    error = (UnavailableError if status in (429, 502, 503, 504) else _NoNodeError)(message)
    error.hint = route.hint
    return error


def _exhausted(last: TailraceError, causes: dict[Route, TailraceError], tries: int) -> TailraceError:
    """A node's error says more than an address without a node."""
    error = next((one for one in (last, *causes.values()) if not isinstance(one, _NoNodeError)), last)
    error.hint = error.hint or f"{tries} tries have failed. Check that a majority of the nodes runs"
    error.may_be_stored = last.may_be_stored
    return error


def _unreachable(causes: dict[Route, TailraceError], may_be_stored: bool) -> UnavailableError:
    hint = "Check that a node runs there, and that the URL has its scheme and its API port, 8400 by default"
    hint = next((route.hint for route in causes if route.hint), hint)
    error = UnavailableError(". ".join(cause.args[0] for cause in causes.values()), {"todo": hint})
    error.may_be_stored = may_be_stored
    return error
