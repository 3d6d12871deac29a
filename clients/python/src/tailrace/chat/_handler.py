"""The route that starts and stops answers, and reads a store for the page."""

import asyncio
import re
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response, StreamingResponse

from .._errors import Json
from ._answer import AnswerWriter
from ._body import read_json
from ._chat import Chat, discard, logged, logger
from ._chats import Chats
from ._errors import BadRequestError, ChatError, backend_error_of, chat_error_of
from ._limits import ID_MAX_LENGTH
from ._records import ChatKey
from ._request import TurnRequest, is_id
from ._store_requests import read_store
from ._turn import add_turn, clean_up, prompt_of
from ._values import dumps, present

_KEEP_ALIVE_S = 5
_TRANSIENT_KEPT_S = 2
"""Transient data doesn't move, so tabs get this long to read it."""
_EVENT_HEADERS = {"cache-control": "no-store, no-transform", "x-accel-buffering": "no", "content-encoding": "identity"}
"""Proxies and middleware buffer what they compress, but leave a response with an encoding alone."""


@dataclass(frozen=True)
class Turn:
    chat_id: str
    messages: list[Json]
    """The stored chat as the SDK's `UIMessage`s, with the request's question or results."""
    message_id: str
    """The id of the answer's message."""
    body: Json
    """The request's whole body."""


Answer = Callable[[Turn], AsyncIterable[Any] | Awaitable[AsyncIterable[Any]]]
_Respond = Callable[[Response], None]


async def handle_chat(
    request: Request, chats: Chats, *, prefix: str, answer: Answer, trust_parts: bool = False
) -> Response:
    """Responds to a request of the page's `TailraceChatTransport`. Check the user's session first.

    Args:
        prefix: The signed-in user's prefix, such as `users/alice/`.
        answer: Yields the SDK's `UIMessageChunk`s, as dicts or Pydantic models. It runs once for a request and its
            retries, and outlasts the request. A stop cancels it.
        trust_parts: Keeps a question's options for the provider, file references, other URLs and other parts.
    """
    if request.method != "POST":
        return PlainTextResponse("Use POST", 405, {"allow": "POST"})
    # A form of another site can send the user's cookies, but not this content type.
    if not re.prefixmatch(r"application/json\b", request.headers.get("content-type", ""), re.IGNORECASE):
        return PlainTextResponse("The content type must be application/json", 415)
    response: asyncio.Future[Response] = asyncio.get_running_loop().create_future()
    # The server may cancel this task when the page disconnects.
    work = chats._backend.client._nodes.spawn(_serve(request, chats, prefix, answer, trust_parts, response))
    either: list[asyncio.Future[Any]] = [response, work]
    await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
    return response.result() if response.done() else _response_to(ChatError("unavailable"))


async def _serve(
    request: Request, chats: Chats, prefix: str, answer: Answer, trust_parts: bool, response: asyncio.Future[Response]
) -> ChatError | None:
    """Sets the response, and may work on after that. Returns the failure of that work."""
    backend = chats._backend
    try:
        with backend.admission.request(prefix) as hold:
            body, body_bytes = await read_json(request.stream(), hold, backend.chat_max_bytes)
            if not isinstance(body, dict) or not is_id(body.get("id")):
                raise BadRequestError(
                    f"The body must be JSON with the chat's id, of at most {ID_MAX_LENGTH} characters"
                )
            chat = Chat(backend, ChatKey(prefix, body["id"]), lambda size: hold(body_bytes + size))
            if "stopAnswer" in body:
                await _stop(chat, body["stopAnswer"], response.set_result)
            elif "readChat" in body or "listChats" in body:
                response.set_result(_json(await read_store(chat, body)))
            else:
                key = request.headers.get("idempotency-key")
                await _ask(chat, body, key, answer, response.set_result, trust_parts=trust_parts)
    except Exception as cause:
        error = backend_error_of(cause, backend.store)
        # Several devices are no fault, and the nodes report their own overload.
        is_expected = error.reason in ("stale", "gone") or error.retry_after_ms is not None
        if not is_expected and not isinstance(error, BadRequestError):
            logger.exception("A chat below %s has failed", prefix)
        if not response.done():
            response.set_result(_response_to(error))
        return error
    return None


async def _stop(chat: Chat, answer_id: Any, respond: _Respond) -> None:
    if not is_id(answer_id):
        raise BadRequestError(f"stopAnswer must be an answer's id, of at most {ID_MAX_LENGTH} characters")
    await chat.stop(answer_id)
    respond(_events(None))
    # The answer's writer may be dead.
    async with logged(f"move the answer of {chat.stream.name}"):
        await chat.move_answer()


async def _ask(
    chat: Chat, body: Json, key: str | None, answer: Answer, respond: _Respond, *, trust_parts: bool
) -> None:
    if key and "chatIntent" not in body:
        # Such a page shows only the message of a ChatError.
        outdated = ChatError("failed", "This page is from version 0.3. Reload it.")
        outdated.status = 400
        raise outdated
    # Parsing and hashing a large body each take a while.
    await asyncio.sleep(0)
    request = TurnRequest(body, key, trusts_parts=trust_parts)
    if request.retries:
        chat.backend.gate.check()
    writer = AnswerWriter(chat, awaits_admission=not request.retries)
    try:
        stored, messages = await chat.change(
            lambda state: add_turn(chat, state, request, writer), lambda: chat.guess(request.has_seen)
        )
    except BaseException as error:
        writer.release()
        if isinstance(error, Exception):
            chat.backend.client._nodes.spawn(clean_up(chat, writer, chat_error_of(error)))
        raise
    respond(_events(present({"answerId": stored.answer_id, "tab": stored.tab, "store": bool(chat.backend.store)})))
    waking = chat.backend.client._nodes.spawn(chat.wake())
    if messages is None:
        writer.release()
        return await discard(writer.stream) if writer.is_created else None

    async def chunks() -> AsyncIterator[Any]:
        given = answer(Turn(chat.key.id, await prompt_of(messages), request.continues or writer.answer_id, body))
        source = await given if isinstance(given, Awaitable) else given
        try:
            async for chunk in source:
                yield chunk
        finally:
            if hasattr(source, "aclose"):
                await source.aclose()

    try:
        await writer.write_all(chunks(), request.continues)
        if writer.has_transient:
            await asyncio.sleep(_TRANSIENT_KEPT_S)
    finally:
        await waking
        async with logged(f"move the answer of {chat.stream.name}"):
            if not await chat.move_answer(writer.own_answer()):
                await discard(writer.stream)


def _events(accepted: Json | None) -> Response:
    """A response that stays open until the current task has ended."""
    work = asyncio.current_task()

    async def events() -> AsyncIterator[str]:
        if accepted:
            yield f"data: {dumps({'type': 'data-turn', 'transient': True, 'data': accepted})}\n\n"
        yield ": writing\n\n"
        while work and not (await asyncio.wait([work], timeout=_KEEP_ALIVE_S))[0]:
            yield ": writing\n\n"
        if work and not work.cancelled() and (error := work.result()):
            yield f"data: {dumps({'type': 'error', 'errorText': error.reason})}\n\n"

    return StreamingResponse(events(), headers=_EVENT_HEADERS, media_type="text/event-stream")


def _response_to(error: ChatError) -> Response:
    if isinstance(error, BadRequestError):
        return PlainTextResponse(str(error), error.status)
    fields = {"chatError": error.reason, "message": str(error), "retryAfterMs": error.retry_after_ms}
    return _json(present(fields), error.status)


def _json(value: Json, status: int = 200) -> Response:
    return Response(dumps(value), status, media_type="application/json")
